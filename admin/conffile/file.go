package conffile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"sort"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// File is a configuration file that has been read.
type File struct {
	Content []byte // as it is on the disk
	Text    string // in UTF-8, without a byte order mark
	Values  *Values

	path  string
	lines map[string]int // by key, with a dot after a table's name
}

// Read reads and checks the TOML file at path. Keys may be in any case.
func Read(path string) (*File, error) {
	f := &File{path: path, Values: newValues()}
	var err error
	if f.Content, err = readBounded(path); err == nil {
		f.Text, _, err = transform.String(unicode.BOMOverride(transform.Nop), string(f.Content))
	}
	if err != nil {
		return nil, f.at(0).wrap(err)
	}
	document, err := f.parse()
	if err != nil {
		return nil, err
	}
	return f, f.take(document)
}

// at names the file, and the line unless it is 0.
func (f *File) at(line int) source {
	if line == 0 {
		return source("configuration file " + f.path)
	}
	return source(fmt.Sprintf("configuration file %s, line %d", f.path, line))
}

// parse decodes the text, and finds the lines of its keys.
func (f *File) parse() (map[string]any, error) {
	if line, err := checkStructure(f.Text); err != nil {
		return nil, f.at(line).wrap(err)
	}
	lines := strings.SplitAfter(f.Text, "\n")
	for quoted := 0; ; quoted++ { // each turn parses the whole file
		document, err := decode(lines)
		if err == nil {
			f.lines = keyLines(strings.Join(lines, ""))
			return document, nil
		}
		line, cause := locateSyntaxError(lines, err)
		if quoted == len(Settings) || line > len(lines) || !bareValue.MatchString(lines[line-1]) {
			return nil, f.at(line).wrap(cause)
		}
		lines[line-1] = bareValue.ReplaceAllString(lines[line-1], `$1"$2"$3`)
	}
}

func decode(lines []string) (map[string]any, error) {
	var document map[string]any
	err := toml.Unmarshal([]byte(strings.Join(lines, "")), &document)
	return document, err
}

// bareValue matches a line with a switch, size or duration without quotes, which postgresql.conf allows and TOML does not.
var bareValue = regexp.MustCompile(`^(\s*\w+\s*=\s*)((?i:on|off|yes|no|true|false)|(?:[\d.]+ ?[A-Za-z]+ ??)+)(\s*(?:#.*\n?)?)$`)

// locateSyntaxError returns the line, counted from 1, that an error of decode is about, and what is wrong there.
func locateSyntaxError(lines []string, err error) (int, error) {
	what := strings.TrimPrefix(err.Error(), "toml: ")
	if syntax, ok := errors.AsType[*toml.DecodeError](err); ok {
		line, _ := syntax.Position()
		return line, fmt.Errorf(`%s (write key = "value", with text in quotes)`, what)
	}
	// The error for a repeated key has no position: it is where the shortest prefix with that error ends.
	return 1 + sort.Search(len(lines), func(i int) bool {
		_, e := decode(lines[:i+1])
		return e != nil && e.Error() == err.Error()
	}), errors.New(what)
}

// keyLines finds the first line of each key of a valid document.
func keyLines(document string) map[string]int {
	lines := map[string]int{}
	var p unstable.Parser
	p.Reset([]byte(document))
	var table []string
	for p.NextExpression() {
		e := p.Expression()
		var parts []string
		if e.Kind == unstable.KeyValue {
			parts = slices.Clone(table)
		}
		for it := e.Key(); it.Next(); {
			parts = append(parts, string(it.Node().Data))
			if key := strings.Join(parts, "."); len(parts) <= 2 && lines[key] == 0 {
				lines[key] = 1 + strings.Count(document[:it.Node().Raw.Offset], "\n")
			}
		}
		if e.Kind != unstable.KeyValue {
			table = parts
		}
	}
	return lines
}

// take checks the document's values in the order of their lines.
func (f *File) take(document map[string]any) error {
	taken := map[string]bool{}
	for _, written := range slices.SortedFunc(maps.Keys(document), func(a, b string) int { return f.lines[a] - f.lines[b] }) {
		key := strings.ToLower(written)
		if taken[key] {
			return f.at(f.lines[written]).wrap(fmt.Errorf("key %s is already defined", key))
		}
		taken[key] = true
		if err := f.takeValue(written, document[written]); err != nil {
			return err
		}
	}
	return nil
}

func (f *File) takeValue(written string, decoded any) error {
	key, here := strings.ToLower(written), f.at(f.lines[written])
	if key == Peers.Key {
		table, isTable := decoded.(map[string]any)
		if !isTable {
			return here.wrap(errors.New(`setting peers must be a table: write [peers] at the file's end, and below it lines such as 2 = "db2:7433"`))
		}
		return f.Values.setPeers(table, func(entry string) source { return f.at(cmp.Or(f.lines[written+"."+entry], f.lines[written])) })
	}
	s, known := find(key)
	if !known {
		return here.wrap(fmt.Errorf("unknown setting %s (mtmd --help lists them)", key))
	}
	given, err := s.kind.spell(decoded)
	if err != nil {
		return here.wrap(fmt.Errorf("setting %s is %w", key, err))
	}
	return f.Values.set(s, given, here)
}
