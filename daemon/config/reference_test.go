package config

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"mtm/internal/base/testdoc"
)

// TestSettingsReference fails when the table in docs/configuration.md differs from the declarations of the settings.
func TestSettingsReference(t *testing.T) {
	file := writeConfig(t, "")
	var rows [][]string
	for _, s := range settings {
		rows = append(rows, []string{testdoc.Code(s.key), shownDefault(t, file, s), s.meaning()})
	}
	rows = append(rows, []string{testdoc.Code("[" + peersTable.key + "]"), "none", peersTable.meaning()})
	testdoc.Check(t, "../../../docs/configuration.md", testdoc.Regions{"settings": testdoc.Table([]string{"key", "default", "meaning"}, rows)})
}

func (s setting) meaning() string {
	return strings.TrimSpace(strings.ToUpper(s.help[:1]) + s.help[1:] + ". " + s.more)
}

// shownDefault calls a setting required if its zero default makes the valid configuration in file invalid.
func shownDefault(t *testing.T, file string, s setting) string {
	text := fmt.Sprint(s.def)
	if s.def == "" || s.def == 0 {
		if _, err := load(t, file, "--"+strings.ReplaceAll(s.key, "_", "-")+"="+text); err != nil {
			return "required"
		}
	}
	switch d, isDuration := s.def.(time.Duration); {
	case text == "":
		return "none"
	case isDuration && d >= time.Hour && d%time.Hour == 0:
		text = fmt.Sprintf("%dh", d/time.Hour)
	case isDuration && d%time.Second == 0:
		text = fmt.Sprintf("%ds", d/time.Second)
	}
	return testdoc.Code(text)
}
