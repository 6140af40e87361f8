package config

import (
	"encoding/binary"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/stretchr/testify/require"

	"mtm/admin/conffile"
)

func TestValuesAsPeopleTypeThem(t *testing.T) {
	check := func(t *testing.T, file string, args ...string) {
		t.Helper()
		c, err := load(t, file, args...)
		require.NoError(t, err)
		require.EqualValues(t, 3<<30, c.RetentionSize)
		require.Equal(t, 48*time.Hour, c.RetentionTime)
		require.Equal(t, 30*time.Minute, c.ResolveTimeout)
		require.True(t, c.TrustRemote)
		require.Empty(t, c.Referee)
	}
	const quoted = "journal_retention = '3GiB'\njournal_retention_time = '2d'\nresolve_timeout = '30min'\ntrust_remote = 'on'\nreferee = 'off'"
	t.Run("file", func(t *testing.T) { check(t, writeConfig(t, quoted)) })
	t.Run("without quotes", func(t *testing.T) {
		check(t, writeConfig(t, "journal_retention = 3 GiB # of disk\r\njournal_retention_time=1d 24h\r\nresolve_timeout = 30min\ntrust_remote = ON\nreferee = off"))
	})
	t.Run("byte order mark", func(t *testing.T) { check(t, writeConfig(t, "\ufeff"+quoted)) })
	t.Run("UTF-16", func(t *testing.T) {
		file := writeConfig(t, "\ufeff"+quoted)
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		text, err = binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(string(text))))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, text, 0o600))
		check(t, file)
	})
	t.Run("flags", func(t *testing.T) {
		check(t, writeConfig(t, ""), "--journal-retention=3GiB", "--journal-retention-time=2d", "--resolve-timeout=30min", "--trust-remote=on", "--referee=off")
	})
	t.Run("environment", func(t *testing.T) {
		for line := range strings.SplitSeq(quoted, "\n") {
			key, value, _ := strings.Cut(line, " = ")
			t.Setenv("MTM_"+strings.ToUpper(key), strings.Trim(value, "'"))
		}
		check(t, writeConfig(t, ""))
	})
}

func TestErrorsSayWhereTheValueIs(t *testing.T) {
	for more, want := range map[string]string{
		"\n\nlisten = db1:5433":                    "line 3: ",
		"# comment\nlog_level = \"info":            "line 2: ",
		"max_workers = 5\n\nmax_workers = 6":       "line 3: key max_workers is already defined",
		"\nLisen = 'x:1'":                          "line 2: unknown setting lisen",
		"\n\n\npermit_timeout = 10":                "line 4: setting permit_timeout",
		"\njournal_retention = 16 bananas":         `line 2: setting journal_retention is "16 bananas"`,
		"log_format = '''\nx'''\nmax_workers = 3x": "line 3: setting max_workers",
		"postgres = password=secret":               "line 1: ",
	} {
		_, err := load(t, writeConfig(t, more))
		require.ErrorContains(t, err, "mtmd.toml, "+want, more)
		require.NotContains(t, err.Error(), "secret")
	}
	file := writeConfig(t, "log_level = 'info'")
	t.Setenv("MTM_LOG_LEVEL", "loud")
	_, err := load(t, file)
	require.ErrorContains(t, err, "environment variable MTM_LOG_LEVEL: setting log_level")
	_, err = load(t, file, "--log-level=louder")
	require.Regexp(t, `^setting log_level is "louder"`, err.Error())
}

func TestLargeFilesGetAShortRefusal(t *testing.T) {
	many := func(part string) string { return strings.Repeat(part, 400_000/len(part)) }
	const structure = "more than 500 keys, elements or levels"
	for text, want := range map[string]string{
		"\na = " + many("[") + many("]"):       "line 2: " + structure,
		"a = " + many("{a="):                   "line 1: " + structure,
		many("a.") + "a = 1":                   "line 1: " + structure,
		many("a = on\n"):                       "line 501: " + structure,
		strings.Repeat("[[a]]\nb = on\n", 100): fmt.Sprintf("line %d: ", 2*len(conffile.Settings)+2),
		many("[[a]]\n"):                        "line 251: " + structure,
		`"` + many("a.") + `" = 1`:             "line 1: unknown setting a.a.",
		"log_level = '" + many("[") + "'":      "line 1: setting log_level is",
		many("# a = [b.c]\n") + "lisen = 'x'":  "unknown setting lisen",
	} {
		_, err := load(t, writeConfig(t, text))
		require.Error(t, err, want)
		require.Less(t, len(err.Error()), 2000, want)
		require.ErrorContains(t, err, want)
	}
}
