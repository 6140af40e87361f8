package conffile

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"mtm/internal/text/units"
)

// kind is what a setting's value must be.
type kind uint8

const (
	text kind = iota
	integer
	onOff
	duration
	size
	list // words with commas or spaces between them, or a TOML array of strings
	listenAddress
	dialAddress
	addressOrSwitch
)

// BeReferee is the value of the setting referee that makes this mtmd one.
const BeReferee = "true"

// wanted completes "it must be".
var wanted = [...]string{
	text:            `one text in quotes`,
	integer:         `a whole number`,
	onOff:           `true or false`,
	duration:        `a duration with its unit, such as "10s"`,
	size:            `a size with its unit, such as "16GB"`,
	list:            `a text in quotes, or a list of such texts`,
	listenAddress:   `one "host:port" in quotes`,
	dialAddress:     `one "host:port" in quotes`,
	addressOrSwitch: `one "host:port" in quotes, or true`,
}

// spell returns a decoded TOML value as a flag would have it. The error completes "the setting is".
func (k kind) spell(decoded any) (string, error) {
	var found string
	switch v := decoded.(type) {
	case string:
		return v, nil
	case int64:
		if k == integer || k == onOff || k == duration || k == size {
			return strconv.FormatInt(v, 10), nil
		}
		found = "a number"
	case bool:
		if k == onOff || k == addressOrSwitch {
			return strconv.FormatBool(v), nil
		}
		found = "a switch"
	case []any:
		if words, ok := joinStrings(v); ok && k == list {
			return words, nil
		}
		found = "a list"
	case float64:
		found = "a floating-point number"
	case map[string]any:
		found = "a table"
	default:
		found = "a date or a time"
	}
	return "", fmt.Errorf("%s: it must be %s", found, wanted[k])
}

func joinStrings(elements []any) (joined string, ok bool) {
	words := make([]string, len(elements))
	for i, element := range elements {
		if words[i], ok = element.(string); !ok {
			return "", false
		}
	}
	return strings.Join(words, ","), true
}

// value is a setting's value. Only the fields of its kind are set, and text always.
type value struct {
	text     string
	number   int64
	on       bool
	duration time.Duration
	from     source
}

// parse reads a value of this kind. A number or a switch gets its usual spelling.
func (k kind) parse(given string) (v value, err error) {
	v.text = given
	switch k {
	case integer:
		if v.number, err = strconv.ParseInt(strings.TrimSpace(given), 10, 32); err != nil {
			err = errors.New("it must be a whole number below 2147483648")
		}
		v.text = strconv.FormatInt(v.number, 10)
	case onOff:
		v.on, err = units.ParseBool(given)
		v.text = strconv.FormatBool(v.on)
	case duration:
		v.duration, err = units.ParseDuration(given)
	case size:
		v.number, err = units.ParseSize(given)
	case listenAddress:
		err = checkOptional(given, checkListenAddress)
	case dialAddress:
		err = checkOptional(given, CheckDialAddress)
	case addressOrSwitch:
		v.text, err = parseAddressOrSwitch(given)
	case text, list:
	}
	return v, err
}

func checkOptional(address string, check func(string) error) error {
	if address == "" {
		return nil
	}
	if err := check(address); err != nil {
		return fmt.Errorf("it %w", err)
	}
	return nil
}

// parseAddressOrSwitch returns an address, BeReferee, or nothing for off.
func parseAddressOrSwitch(given string) (string, error) {
	switch on, err := units.ParseBool(given); {
	case err != nil || len(given) == 1: // a digit is more likely meant as a node than as a switch
		return given, checkOptional(given, CheckDialAddress)
	case on:
		return BeReferee, nil
	}
	return "", nil
}
