package overview

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"mtm/internal/text/terminal"
)

// Printable makes text safe for one line of a terminal. White space becomes a blank, and control characters, including those
// that reverse the writing direction, become escape sequences as in Go.
func Printable(text string) string {
	return terminal.Escape(strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) {
			return ' '
		}
		return r
	}, text))
}

// List writes node numbers as "1,2,3".
func List(ids []int) string {
	words := make([]string, len(ids))
	for i, id := range ids {
		words[i] = strconv.Itoa(id)
	}
	return strings.Join(words, ",")
}

// NodeList writes "node 1" or "nodes 1,2".
func NodeList(ids []int) string {
	if len(ids) == 1 {
		return "node " + List(ids)
	}
	return "nodes " + List(ids)
}

// Span writes a duration in its largest fitting unit.
func Span(d time.Duration) string {
	switch d = max(d, 0); {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

// String is the message with its node, not escaped.
func (w Warning) String() string {
	if w.Node == 0 {
		return w.Message
	}
	return fmt.Sprintf("node %d: %s", w.Node, w.Message)
}

// Label is what finds the warning in docs/warnings.md: its code, and after a colon its cause, if it has one. It is not escaped.
func (w Warning) Label() string {
	if w.Cause == "" {
		return string(w.Code)
	}
	return fmt.Sprintf("%s: %s", w.Code, w.Cause)
}

// Line is String, followed by the label in brackets. The label comes last, because scripts match the beginning. It is not escaped.
func (w Warning) Line() string {
	if w.Code == "" {
		return w.String()
	}
	return fmt.Sprintf("%s [%s]", w, w.Label())
}
