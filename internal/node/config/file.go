package config

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"sort"
	"strings"
	"unicode/utf16"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
	"github.com/spf13/viper"

	"mtm/internal/base/conffile"
)

// maxMessage bounds the bytes of an error, which may quote a key or a value.
const maxMessage = 1000

// configFile is a configuration file that has been read. Its errors never quote a line, which may hold a password.
type configFile struct {
	path  string
	lines map[string]int // by key, in lower case as viper has it
}

// readFile reads the TOML file at path into v.
func readFile(v *viper.Viper, path string) (configFile, error) {
	f := configFile{path: path}
	text, err := readText(path)
	if err != nil {
		return f, f.errorAt(0, err)
	}
	if line, err := conffile.Check(text); err != nil {
		return f, f.errorAt(line, err)
	}
	lines := strings.SplitAfter(text, "\n")
	for quoted := 0; ; quoted++ { // each turn parses the whole file
		err := v.ReadConfig(strings.NewReader(strings.Join(lines, "")))
		if err == nil {
			break
		}
		line, cause := locateSyntaxError(lines, err)
		if quoted == len(settings) || line > len(lines) || !bareValue.MatchString(lines[line-1]) {
			return f, f.errorAt(line, cause)
		}
		lines[line-1] = bareValue.ReplaceAllString(lines[line-1], `$1"$2"$3`)
	}
	f.lines = keyLines(strings.Join(lines, ""))
	return f, nil
}

// bareValue matches a line with a switch, size or duration without quotes, which postgresql.conf allows and TOML does not.
var bareValue = regexp.MustCompile(`^(\s*\w+\s*=\s*)((?i:on|off|yes|no|true|false)|(?:[\d.]+ ?[A-Za-z]+ ??)+)(\s*(?:#.*\n?)?)$`)

// readText returns a file's text as UTF-8 without a byte order mark.
func readText(path string) (string, error) {
	data, err := conffile.Read(path)
	if err != nil {
		return "", err
	}
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(data) >= 2 && len(data)%2 == 0 && order.Uint16(data) == 0xfeff {
			codes := make([]uint16, len(data)/2-1)
			_, err := binary.Decode(data[2:], order, codes)
			return string(utf16.Decode(codes)), err
		}
	}
	return string(bytes.TrimPrefix(data, []byte("\ufeff"))), nil
}

// locateSyntaxError returns the line, counted from 1, that viper's error is about, and what is wrong there.
func locateSyntaxError(lines []string, err error) (int, error) {
	if parse, ok := errors.AsType[viper.ConfigParseError](err); ok {
		err = parse.Unwrap()
	}
	what := strings.TrimPrefix(err.Error(), "toml: ")
	if syntax, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := syntax.Position()
		return line, fmt.Errorf(`%s (write key = "value", with text in quotes)`, what)
	}
	// The error for a repeated key has no position: it is where the shortest prefix with that error ends.
	return 1 + sort.Search(len(lines), func(i int) bool {
		var document map[string]any
		e := toml.Unmarshal([]byte(strings.Join(lines[:i+1], "")), &document)
		return e != nil && e.Error() == err.Error()
	}), errors.New(what)
}

// keyLines finds the line of each key of a valid document.
func keyLines(text string) map[string]int {
	lines := map[string]int{}
	var p unstable.Parser
	p.Reset([]byte(text))
	table := ""
	for p.NextExpression() {
		e := p.Expression()
		var parts []string
		line := 0
		for it := e.Key(); it.Next(); {
			parts = append(parts, strings.ToLower(string(it.Node().Data)))
			line = 1 + strings.Count(text[:it.Node().Raw.Offset], "\n")
		}
		key := strings.Join(parts, ".")
		if e.Kind == unstable.KeyValue {
			key = table + key
		} else {
			table = key + "."
		}
		lines[key] = line
	}
	return lines
}

// errorAt names the file, and the line unless it is 0.
func (f configFile) errorAt(line int, err error) error {
	if text := err.Error(); len(text) > maxMessage { // its end says what to do
		err = errors.New(strings.ToValidUTF8(text[:maxMessage/2]+"…"+text[len(text)-maxMessage/2:], ""))
	}
	if line == 0 {
		return fmt.Errorf("configuration file %s: %w", f.path, err)
	}
	return fmt.Errorf("configuration file %s, line %d: %w", f.path, line, err)
}
