package conffile

import (
	"encoding/json/v2"
	"errors"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"mtm/internal/text/markdown"
	"mtm/internal/text/units"
)

func (s Setting) flag() string     { return strings.ReplaceAll(s.Key, "_", "-") }
func (s Setting) variable() string { return "MTM_" + strings.ToUpper(s.Key) }

func inVariable(s Setting) source { return source("environment variable " + s.variable()) }

// AddFlags declares a flag for each setting.
func AddFlags(fs *pflag.FlagSet) {
	for _, s := range Settings {
		name, help, def := s.flag(), markdown.Plain(s.Help), newValues().get(s.Key)
		switch s.kind {
		case integer:
			fs.Var(&integerFlag{def.text}, name, help)
		case onOff:
			fs.Bool(name, def.on, help)
		case duration:
			fs.Duration(name, def.duration, help)
		default:
			fs.String(name, def.text, help)
		}
	}
	fs.Lookup("referee").NoOptDefVal = BeReferee
	units.ExtendFlags(fs)
}

// integerFlag leaves the parsing to Load. pflag's own would read 010 as 8.
type integerFlag struct{ given string }

func (f *integerFlag) String() string { return f.given }
func (f *integerFlag) Type() string   { return "int" }

func (f *integerFlag) Set(given string) error {
	f.given = given
	return nil
}

// Load reads the file at path, unless that is empty. The environment overrides it, and the flags of AddFlags override both. An empty
// variable counts as not set.
func Load(path string, fs *pflag.FlagSet) (*Values, error) {
	v := newValues()
	if path != "" {
		file, err := Read(path)
		if err != nil {
			return nil, err
		}
		v = file.Values
	}
	for _, s := range Settings {
		if given := os.Getenv(s.variable()); given != "" {
			if err := v.set(s, given, inVariable(s)); err != nil {
				return nil, err
			}
		}
		if fs.Changed(s.flag()) {
			if err := v.set(s, fs.Lookup(s.flag()).Value.String(), ""); err != nil {
				return nil, err
			}
		}
	}
	return v, v.readPeersVariable()
}

func (v *Values) readPeersVariable() error {
	given := os.Getenv(Peers.variable())
	if given == "" {
		return nil
	}
	var table map[string]any
	if err := json.Unmarshal([]byte(given), &table); err != nil || table == nil {
		return inVariable(Peers).wrap(errors.New(`setting peers must be a JSON object such as {"2": "db2:7433"}`))
	}
	return v.setPeers(table, func(string) source { return inVariable(Peers) })
}
