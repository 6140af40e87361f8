package conffile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"mtm/internal/mtm"
)

// maxMessage bounds the bytes of an error, which may quote a key or a value.
const maxMessage = 1000

// source says where a value was given, as the start of an error. It is empty for a flag, which the error names anyway.
type source string

func (s source) wrap(err error) error {
	if message := err.Error(); len(message) > maxMessage { // its end says what to do
		err = errors.New(strings.ToValidUTF8(message[:maxMessage/2]+"…"+message[len(message)-maxMessage/2:], ""))
	}
	if s == "" {
		return err
	}
	return fmt.Errorf("%s: %w", s, err)
}

// Values are the values that were given, each of its setting's kind. The accessors return the default of any other setting, and panic for
// a key that is not declared.
type Values struct {
	given map[string]value
	peers map[mtm.NodeID]string
}

func newValues() *Values { return &Values{given: map[string]value{}, peers: map[mtm.NodeID]string{}} }

func find(key string) (Setting, bool) {
	i := slices.IndexFunc(Settings, func(s Setting) bool { return s.Key == key })
	if i < 0 {
		return Setting{}, false
	}
	return Settings[i], true
}

func (v *Values) set(s Setting, given string, from source) error {
	parsed, err := s.kind.parse(given)
	if err != nil {
		return from.wrap(fmt.Errorf("setting %s is %q: %w", s.Key, given, err))
	}
	parsed.from = from
	v.given[s.Key] = parsed
	return nil
}

// setPeers replaces the table of peers by a decoded one. from tells where an entry is.
func (v *Values) setPeers(table map[string]any, from func(entry string) source) error {
	clear(v.peers)
	for _, entry := range slices.Sorted(maps.Keys(table)) {
		if err := v.addPeer(entry, table[entry]); err != nil {
			return from(entry).wrap(err)
		}
	}
	return nil
}

func (v *Values) addPeer(entry string, decoded any) error {
	number, err := strconv.Atoi(entry)
	id := mtm.NodeID(number)
	if _, isSetting := find(strings.ToLower(entry)); isSetting {
		return fmt.Errorf("setting peers: %q is not a node number: move this line above [peers]", entry)
	} else if err != nil || !id.Valid() {
		return fmt.Errorf("setting peers: %q is not a node number (1 to %d)", entry, mtm.MaxNodes)
	}
	if _, twice := v.peers[id]; twice {
		return fmt.Errorf("setting peers names node %d twice: remove one entry", id)
	}
	address, err := dialAddress.spell(decoded)
	if err != nil {
		return fmt.Errorf("setting peers.%d is %w", id, err)
	}
	if err := CheckDialAddress(address); err != nil {
		return fmt.Errorf("setting peers.%d is %q: it %w", id, address, err)
	}
	v.peers[id] = address
	return nil
}

func (v *Values) get(key string) value {
	if given, ok := v.given[key]; ok {
		return given
	}
	s, declared := find(key)
	def, err := s.kind.parse(s.Default)
	if !declared || err != nil {
		panic("conffile: setting " + key + " is not declared with a valid default")
	}
	return def
}

// Text returns any setting as text. The words of a list have commas or spaces between them.
func (v *Values) Text(key string) string { return v.get(key).text }

// Int returns a whole number.
func (v *Values) Int(key string) int { return int(v.get(key).number) }

// Size returns a size in bytes.
func (v *Values) Size(key string) int64 { return v.get(key).number }

// Bool returns a switch.
func (v *Values) Bool(key string) bool { return v.get(key).on }

// Duration returns a duration.
func (v *Values) Duration(key string) time.Duration { return v.get(key).duration }

// Peers returns the entries of the table Peers.
func (v *Values) Peers() map[mtm.NodeID]string { return maps.Clone(v.peers) }

// Given returns the text of each setting that does not just have its default, by key.
func (v *Values) Given() map[string]string {
	texts := map[string]string{}
	for key, given := range v.given {
		texts[key] = given.text
	}
	return texts
}

// Locate adds to an error about a setting where its value came from: a variable, or a line of the file.
func (v *Values) Locate(key string, err error) error { return v.given[key].from.wrap(err) }
