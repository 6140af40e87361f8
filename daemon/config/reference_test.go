package config

import (
	"strings"
	"testing"

	"mtm/admin/conffile"
	"mtm/internal/testutil/testdoc"
)

// TestSettingsReference fails when the table in docs/configuration.md differs from the declarations of the settings.
func TestSettingsReference(t *testing.T) {
	file := writeConfig(t, "")
	var rows [][]string
	for _, s := range conffile.Settings {
		rows = append(rows, []string{testdoc.Code(s.Key), shownDefault(t, file, s), meaning(s)})
	}
	rows = append(rows, []string{testdoc.Code("[" + conffile.Peers.Key + "]"), "none", meaning(conffile.Peers)})
	testdoc.Check(t, "../../docs/configuration.md", testdoc.Regions{"settings": testdoc.Table([]string{"key", "default", "meaning"}, rows)})
}

func meaning(s conffile.Setting) string {
	return strings.TrimSpace(strings.ToUpper(s.Help[:1]) + s.Help[1:] + ". " + s.More)
}

// shownDefault calls a setting required if its zero default makes the valid configuration in file invalid.
func shownDefault(t *testing.T, file string, s conffile.Setting) string {
	text := s.Default
	if text == "" || text == "0" {
		if _, err := load(t, file, "--"+strings.ReplaceAll(s.Key, "_", "-")+"="+text); err != nil {
			return "required"
		}
	}
	if text == "" {
		return "none"
	}
	return testdoc.Code(text)
}
