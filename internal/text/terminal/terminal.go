// Package terminal keeps the text of users and of other processes from controlling a terminal, and from forging a line of a program's output.
package terminal

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape writes all that is not printable as Go does: control characters, newlines, changes of the writing direction, and invalid UTF-8.
func Escape(text string) string {
	var out strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if !unicode.IsPrint(r) || !utf8.ValidString(char) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		out.WriteString(char)
		text = text[size:]
	}
	return out.String()
}

// Lines returns a writer that escapes each write as at most one line: only a newline at its end stays.
func Lines(w io.Writer) io.Writer { return lines{w} }

type lines struct{ next io.Writer }

func (l lines) Write(p []byte) (int, error) {
	line := bytes.TrimSuffix(p, []byte("\n"))
	if _, err := io.WriteString(l.next, Escape(string(line))+string(p[len(line):])); err != nil {
		return 0, err
	}
	return len(p), nil
}

// PrintError prints the error with which a program ends. Each further line of it gets a mark, since its newline may be that of a name.
func PrintError(w io.Writer, program string, err error) {
	mark := program + ": "
	for line := range strings.Lines(err.Error()) {
		_, _ = fmt.Fprintln(w, mark+Escape(strings.Trim(line, "\t\n")))
		mark = "  | "
	}
}

// PrintJSON prints v in one line. What Escape would change is written with the escapes of JSON, so that it decodes to the same value.
func PrintJSON(w io.Writer, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	var out strings.Builder
	for _, r := range string(text) {
		if unicode.IsPrint(r) {
			out.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&out, `\u%04x`, unit)
		}
	}
	_, err = fmt.Fprintln(w, out.String())
	return err
}
