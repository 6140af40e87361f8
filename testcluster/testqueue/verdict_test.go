package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"mtm/testcluster/internal/testevents"
)

func TestVerdict(t *testing.T) {
	tests, err := declaredTests(fstest.MapFS{
		"a/a_test.go": {Data: []byte(`package a
			func TestMain(m *testing.M) {}
			func TestOne(t *testing.T) {}
			func TestTwo(t *testing.T) {}`)},
		"a/testdata/b_test.go": {Data: []byte("package b; func TestSample(t *testing.T) {}")},
	})
	require.NoError(t, err)
	require.Len(t, tests, 2)
	both := []testevents.Name{tests[0].Name, tests[1].Name}
	own := job{step: "s", name: "own", tier: inTurn, tests: both}
	repeat := job{step: "s", name: "repeat", tier: inTurn, tests: both[:1], repeat: true}

	// The events of a job are pairs of an action and a test.
	check := func(to target, lines string, events map[string]string, jobs ...job) string {
		dir := filepath.Join(t.TempDir(), string(to))
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "s"), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, "jobs"), []byte(lines), 0o644))
		for name, list := range events {
			var text []byte
			for event := range strings.SplitSeq(list, ", ") {
				action, test, _ := strings.Cut(event, " ")
				text = fmt.Appendf(text, `{"Package": "mtm/a", "Action": %q, "Test": %q, "Output": "no such program"}`+"\n", action, test)
			}
			require.NoError(t, os.WriteFile(filepath.Join(dir, "s", name+".json"), text, 0o644))
		}
		var out strings.Builder
		if err := verdict(&out, tests, jobs, []string{dir}); err != nil {
			return err.Error()
		}
		return out.String()
	}
	const ran, ranBoth = "s/own ok 1 1\n", "s/own ok 1 1\ns/repeat ok 1 1\n"
	const all, skips = "pass TestOne, pass TestTwo", "output TestOne/part, skip TestOne/part, pass TestOne, pass TestTwo"
	require.Equal(t, "2 passed, 0 failed\n", check(targetCI, ran, map[string]string{"own": all}, own))
	require.Equal(t, "0 passed, 0 failed\n", check(targetCI, "s/own left-out 0 0\n", nil, own))
	require.Equal(t, "3 passed, 0 failed\n", check(targetCI, ranBoth, map[string]string{"own": all, "repeat": "skip TestOne/part, pass TestOne"}, own, repeat))
	require.Equal(t, "3 passed, 0 failed\n", check(targetCI, ranBoth, map[string]string{"own": skips, "repeat": "pass TestOne/part, pass TestOne"}, own, repeat))

	require.Contains(t, check(targetCI, ran, map[string]string{"own": skips}, own), "\na TestOne/part: skipped: no such program")
	require.Contains(t, check(targetCI, ran, map[string]string{"own": "pass TestOne"}, own), "\na TestTwo: job s/own did not start it")
	require.Contains(t, check(targetCI, "", nil, own), "\ns/own: make test-ci did not run this job")
	require.Contains(t, check(targetRelease, "s/own stopped 1 1\n", nil, own), "\ns/own: make test-release did not run this job")
	require.Contains(t, check(targetCI, "s/repeat left-out 0 0\n", nil, repeat), "\na TestOne: belongs to no tier")
}
