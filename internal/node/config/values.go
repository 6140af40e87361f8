package config

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"github.com/spf13/viper"

	"mtm/internal/base/units"
)

// parseValues replaces the text of each number, switch and duration by its value. Left to itself, viper would read
// what it does not understand as 0, and a number without a unit as nanoseconds.
func parseValues(v *viper.Viper) error {
	for _, s := range settings {
		text := v.GetString(s.key)
		var value any
		var err error
		switch s.def.(type) {
		case int:
			if value, err = strconv.Atoi(strings.TrimSpace(text)); err != nil {
				err = errors.New("it must be a whole number")
			}
		case bool:
			value, err = units.ParseBool(text)
		case time.Duration:
			value, err = units.ParseDuration(text)
		default:
			continue
		}
		if err != nil {
			return fmt.Errorf("setting %s is %q: %w", s.key, text, err)
		}
		v.Set(s.key, value)
	}
	// The setting referee is an address or a switch. A digit is more likely meant as a node than as a switch.
	if text := v.GetString("referee"); len(text) > 1 {
		if on, err := units.ParseBool(text); err == nil {
			v.Set("referee", strconv.FormatBool(on))
		}
	}
	return nil
}

// blamedSetting matches how every error about a single setting begins.
var blamedSetting = regexp.MustCompile(`^setting ([\w.]+)`)

// withSource adds to an error about a setting where its value came from: the environment, or a line of the file.
func withSource(err error, file configFile, fs *pflag.FlagSet) error {
	m := blamedSetting.FindStringSubmatch(err.Error())
	if m == nil {
		return err
	}
	key := m[1]
	variable := "MTM_" + strings.ToUpper(key)
	switch {
	case fs.Changed(strings.ReplaceAll(key, "_", "-")):
		return err
	case os.Getenv(variable) != "":
		return fmt.Errorf("environment variable %s: %w", variable, err)
	case file.lines[key] != 0:
		return file.errorAt(file.lines[key], err)
	}
	return err
}
