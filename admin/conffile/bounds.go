package conffile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
)

// This file bounds what reading costs. The TOML parser recurses into arrays, tables and dotted keys, and compares each key with all earlier
// ones, so a text must pass checkStructure before it is parsed.

const (
	maxSize = 1 << 20
	// maxMarks bounds the characters that make a key, an element or a level. A file with all settings and 16 peers has about 70.
	maxMarks = 500
	marks    = "=.,[{"
)

// readBounded returns the content of a file of up to 1 MB.
func readBounded(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	data, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err == nil && len(data) > maxSize {
		return nil, errors.New("it is larger than 1 MB")
	}
	return data, err
}

// lexeme matches a comment, a string or a mark. A string need not be closed, so that no text is read twice.
var lexeme = regexp.MustCompile(`(?s)#[^\n]*|"""(?:\\.?|[^\\])*?(?:"{3,5}|$)|'''.*?(?:'{3,5}|$)|"(?:\\[^\n]|[^"\\\n])*"?|'[^'\n]*'?|[` + marks + `]`)

// checkStructure refuses a text with more structure than a configuration has. line is where that shows, counted from 1.
func checkStructure(text string) (line int, err error) {
	for at, seen := 0, 0; ; {
		found := lexeme.FindStringIndex(text[at:])
		if found == nil {
			return 0, nil
		}
		if strings.IndexByte(marks, text[at+found[0]]) >= 0 {
			seen++
		}
		if at += found[1]; seen > maxMarks {
			return 1 + strings.Count(text[:at], "\n"), fmt.Errorf(
				`more than %d keys, elements or levels of nesting (write one key = "value" a line, with text in quotes)`, maxMarks)
		}
	}
}
