package sqltoken

import "strings"

// These two functions are for callers that cannot use the lexer: it has refused the text, or would cost too much. They know neither backslashes
// nor dollar quotes. What is not closed goes on to the end of the text.

// Comment is the length, in bytes, of the comment with which text begins; 0 if there is none.
func Comment(text string) int {
	switch {
	case strings.HasPrefix(text, "--"):
		if n := strings.IndexAny(text, "\r\n"); n >= 0 {
			return n
		}
		return len(text)
	case strings.HasPrefix(text, "/*"):
		depth := 0
		for i := 0; i+1 < len(text); i++ {
			switch text[i : i+2] {
			case "/*":
				depth++
				i++
			case "*/":
				depth--
				i++
			}
			if depth == 0 {
				return i + 1
			}
		}
		return len(text)
	}
	return 0
}

// Quoted is the length, in bytes, of the string or quoted name with which text begins; 0 if there is none. A doubled quote begins another.
func Quoted(text string) int {
	if text == "" || text[0] != '\'' && text[0] != '"' {
		return 0
	}
	if n := strings.IndexByte(text[1:], text[0]); n >= 0 {
		return n + 2
	}
	return len(text)
}
