package statement

import (
	"regexp"
	"strings"

	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
)

// Control is for a text that Split does not take. It reports whether that begins with a word of transaction control (or does not tell how it
// begins), and gives it without comments, so that Split may take it; empty, if something in it is quoted.
func Control(text string) (bare string, control bool) {
	rest := text
	for {
		rest = strings.TrimLeft(rest, " \t\n\r\f\v;")
		n := sqltoken.Comment(rest)
		if n == 0 {
			break
		}
		rest = rest[n:]
	}
	word := rest
	if i := strings.IndexFunc(rest, func(r rune) bool { return r|0x20 < 'a' || r|0x20 > 'z' }); i >= 0 {
		word = rest[:i]
	}
	if !controls[pgname.Fold(word)] && !isCut(rest) {
		return "", false
	}
	if strings.ContainsAny(text, `'"$`) {
		return "", true
	}
	var b strings.Builder
	for rest := text; rest != ""; {
		n := sqltoken.Comment(rest)
		if n > 0 {
			b.WriteByte(' ')
		} else {
			b.WriteByte(rest[0])
			n = 1
		}
		rest = rest[n:]
	}
	return b.String(), true
}

// controls has the words with which transaction control begins.
var controls = map[string]bool{
	"begin": true, "start": true, "commit": true, "end": true, "rollback": true, "abort": true, "savepoint": true, "release": true, "prepare": true,
}

// isCut reports whether more text could make rest a comment or a word of transaction control. Of a long query, Control gets only the beginning.
func isCut(rest string) bool {
	for word := range controls {
		if len(rest) < len(word) && pgname.SameFolded(rest, word[:len(rest)]) {
			return true
		}
	}
	return rest == "-" || rest == "/"
}

var rolesFirst = regexp.MustCompile(`(?is)^(?:[\s;]|--[^\n]*\n|/\*.*?\*/)*(?:(?:create|alter|drop)\s+(?:role|user|group|owned)|reassign|(grant|revoke))\b`)

// Unread says what a text that Split does not take begins with, if it must not run without being read; else "".
func Unread(text string) string {
	m := rolesFirst.FindStringSubmatch(text)
	switch {
	case m != nil && (m[1] == "" || !onObject.MatchString(text)) && !userMapping.MatchString(text):
		return "a change of roles" // PostgreSQL has no event that would tell the other nodes
	case copyFirst.MatchString(text):
		return "COPY FROM STDIN" // data follows, and PostgreSQL would take no Sync before it
	}
	return ""
}

var copyFirst = regexp.MustCompile(`(?is)^(?:[\s;]|--[^\n]*\n|/\*.*?\*/)*copy\b.*\bfrom\s+stdin\b`)

var userMapping = regexp.MustCompile(`(?i)\buser\s+mapping\b`)

// onObject is in a GRANT that is not of membership.
var onObject = regexp.MustCompile(`(?i)\bon\b`)
