// Package markdown turns a description that is written for the manual into plain text, so that a flag or a metric needs only one.
package markdown

import (
	"regexp"
	"strings"
)

var (
	link  = regexp.MustCompile(`\[([^\[\]]*)\]\([^()]*\)`)
	marks = strings.NewReplacer("`", "", "**", "")
)

// Plain removes the targets of links, and the marks of code and of bold text.
func Plain(text string) string {
	return marks.Replace(link.ReplaceAllString(text, "$1"))
}
