// Package copytext writes and reads a value in the text format of COPY.
package copytext

import (
	"bytes"
	"strings"
)

// Null stands for NULL.
const Null = `\N`

// Append adds a value to b, with the escapes that COPY FROM needs.
func Append(b, data []byte) []byte {
	lacks := func(c byte) bool { return bytes.IndexByte(data, c) < 0 }
	if lacks('\\') && lacks('\t') && lacks('\n') && lacks('\r') { // as most values do; IndexAny looks at one byte at a time
		return append(b, data...)
	}
	for {
		i := bytes.IndexAny(data, "\\\t\n\r")
		if i < 0 {
			return append(b, data...)
		}
		b = append(append(b, data[:i]...), '\\')
		switch data[i] {
		case '\t':
			b = append(b, 't')
		case '\n':
			b = append(b, 'n')
		case '\r':
			b = append(b, 'r')
		default:
			b = append(b, '\\')
		}
		data = data[i+1:]
	}
}

var unescaper = strings.NewReplacer(`\\`, `\`, `\b`, "\b", `\f`, "\f", `\n`, "\n", `\r`, "\r", `\t`, "\t", `\v`, "\v")

// Unescape gives the value that COPY TO has written as text.
func Unescape(text []byte) []byte { return []byte(unescaper.Replace(string(text))) }
