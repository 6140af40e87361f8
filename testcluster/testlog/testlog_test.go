package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// sample is a module whose tests end in every way. Its lines are indented, so that they are not taken for tests of this package.
var sample = map[string]string{
	"go.mod": "module mtm\ngo 1.27",
	"a/a_test.go": `package a
		import ("os"; "testing")
		func TestMain(m *testing.M) { os.Exit(m.Run()) }
		func TestPasses(t *testing.T) { t.Log("not shown") }
		func TestLong(t *testing.T) { if testing.Short() { t.Skip() } }
		func TestParts(t *testing.T) {
			t.Run("never", func(t *testing.T) { t.Skip("no such program") })
			t.Run("wrong", func(t *testing.T) { t.Error("one is not two"); t.Log("the last warnings of node 1:\n1\n2\n3\n4\n5\n6\n7\n8\n9") })
		}`,
	"b/b_test.go": `package b
		import "testing"
		func TestCrashes(t *testing.T) { go panic("out of order"); select {} }`,
	"c/c_test.go": "package c\nvar _ = undeclared",
}

func TestReports(t *testing.T) {
	t.Chdir(t.TempDir())
	for path, text := range sample {
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(text, "\t", "")), 0o644))
	}
	goTest := func(file string, args ...string) []byte {
		events, _ := exec.CommandContext(t.Context(), "go", append([]string{"test", "-json", "-vet=off"}, args...)...).Output() // some fail
		require.NoError(t, os.Mkdir(filepath.Dir(file), 0o755))
		require.NoError(t, os.WriteFile(file, events, 0o644))
		return events
	}
	events := goTest("short/all.json", "-short", "./...")
	goTest("long/all.json", "-run", "Long", "./a")
	testlog := func(args ...string) string {
		var out strings.Builder
		if err := run(args, bytes.NewReader(events), &out); err != nil {
			return err.Error()
		}
		return out.String()
	}

	live := testlog("print")
	for _, want := range []string{"--- FAIL: a TestParts/wrong", "one is not two", "--- FAIL: b TestCrashes", "panic: out of order", "undefined: undeclared"} {
		require.Contains(t, live, want)
	}
	require.NotContains(t, live, "not shown")

	summary := testlog("failures", "short/all.json", "long/all.json")
	require.Regexp(t, `FAIL: a TestParts/wrong \(short\)\n.*one is not two`, summary)
	require.Regexp(t, `FAIL: b TestCrashes \(short\)\n.*panic: out of order`, summary)
	require.Contains(t, summary, "FAIL: c (short)")
	require.Equal(t, 3, strings.Count(summary, "FAIL: "), summary)

	require.Regexp(t, `^ +\d+ s  a TestLong \(long\)\n$`, testlog("slowest", "long/all.json"))
}
