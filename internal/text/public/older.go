package public

import (
	"regexp"
	"strings"
)

// undecodable begins an incident that releases up to 0.5.0 end with a message of PostgreSQL, without a SQLSTATE.
const undecodable = "cannot be decoded: its changes are on this node only. "

var (
	// olderError finds an error in a text of those releases. They cut long texts, and the SQLSTATE with them.
	olderError = regexp.MustCompile(`ERROR: |this cause: |\.\.\.$|\.\.\.\. `)
	// olderSubject matches the words with which such a text says what has failed.
	olderSubject = regexp.MustCompile(`^(no longer true: )?[^:(]*(\(\w+)?: `)
)

// Older is what anybody may read of a warning or an event that a release up to 0.5.0 may have worded, with an error in full.
func Older(text string) string {
	if before, _, found := strings.Cut(text, undecodable); found {
		return before + strings.TrimSpace(undecodable)
	}
	if !olderError.MatchString(text) && (!strings.Contains(text, sqlstateMark) || strings.Contains(text, "FATAL: ")) {
		return text
	}
	return olderSubject.FindString(text) + conditionIn(text)
}
