package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// clone is a repository in the working directory.
type clone struct{ t *testing.T }

func newClone(t *testing.T) clone {
	t.Chdir(t.TempDir())
	c := clone{t}
	c.git(nil, "init", "--quiet")
	c.commit(48 * time.Hour)
	return c
}

func (c clone) git(env []string, args ...string) string {
	out, err := repository{dir: "."}.gitWith(c.t.Context(), append(env, "GIT_CONFIG_GLOBAL="+os.DevNull), args...)
	require.NoError(c.t, err)
	return out
}

func (c clone) write(name, text string) {
	require.NoError(c.t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(c.t, os.WriteFile(name, []byte(text), 0o644))
}

func (c clone) commit(ago time.Duration) treeID {
	c.git(nil, "add", "--all")
	c.git([]string{fmt.Sprint("GIT_COMMITTER_DATE=@", time.Now().Add(-ago).Unix(), " +0000")},
		"-c", "user.name=test", "-c", "user.email=test@localhost", "commit", "--quiet", "--allow-empty", "--message", "change")
	return treeID(c.git(nil, "rev-parse", "HEAD^{tree}"))
}

func (c clone) changes(since string, passedOn treeID) changes {
	r, err := openRepository(c.t.Context(), ".")
	require.NoError(c.t, err)
	h, err := r.history(c.t.Context(), since)
	require.NoError(c.t, err)
	found, err := h.changesSince(passedOn)
	require.NoError(c.t, err)
	return found
}

func TestChangesAreThoseSinceTheJobPassed(t *testing.T) {
	c := newClone(t)
	c.write("old", "")
	passedOn := c.commit(24 * time.Hour)
	c.write("earlier", "")
	c.commit(recently + 2*time.Hour)
	c.write("recent", "")
	c.commit(time.Hour)
	c.write("uncommitted", "")
	require.Equal(t, []string{"earlier", "recent", "uncommitted"}, c.changes("", passedOn).paths)
	require.Equal(t, []string{"recent", "uncommitted"}, c.changes("", "").paths, "a new machine")
	require.Equal(t, []string{"recent", "uncommitted"}, c.changes("", treeID(strings.Repeat("1", 40))).paths, "a tree of another clone")
	require.Equal(t, []string{"uncommitted"}, c.changes("HEAD", passedOn).paths)
	require.Equal(t, "?? uncommitted", c.git(nil, "status", "--short"), "the user's index is untouched")
}

func TestATestChangesWithWhatItUses(t *testing.T) {
	const tests = `package p
		import "testing"
		func TestA(t *testing.T) { helper(); t.Run("part", part) }
		func TestB(t *testing.T) { helper(); new(load).run() }
		func TestC(t *testing.T) { helper(); part := 1; t.Log(part) }
		func TestD(t *testing.T) { helper(); t.Log("d") }`
	const helpers = `package p
		import "testing"
		const rows = 10
		type load struct{}
		func (*load) run() { println("runs") }
		func part(t *testing.T) { t.Log(rows) }
		func helper() { println("helps") }`
	c := newClone(t)
	c.write("p/a_test.go", tests)
	c.write("p/b_test.go", helpers)
	passedOn := c.commit(0)
	changed := func() map[string]urgency {
		found := map[string]urgency{}
		for name, u := range c.changes("", passedOn).tests {
			require.Equal(t, "mtm/p", name.Package)
			found[name.Test] = u
		}
		return found
	}
	for _, one := range []struct {
		old, new string
		want     map[string]urgency
	}{
		{`"d"`, `"e"`, map[string]urgency{"TestD": required}},
		{"TestD", "TestNew", map[string]urgency{"TestNew": required}},
		{"10", "20", map[string]urgency{"TestA": required}},
		{"runs", "walks", map[string]urgency{"TestB": required}},
		{"helps", "hinders", map[string]urgency{"TestA": named, "TestB": named, "TestC": named, "TestD": named}},
		{"{ t.Log(rows)", "{ // a comment\n t.Log( rows )", map[string]urgency{}},
	} {
		c.write("p/a_test.go", strings.Replace(tests, one.old, one.new, 1))
		c.write("p/b_test.go", strings.Replace(helpers, one.old, one.new, 1))
		require.Equal(t, one.want, changed(), one.new)
	}
	c.write("p/b_test.go", helpers)
	require.NoError(t, os.Rename("p/b_test.go", "p/moved_test.go"))
	require.Empty(t, changed())
}
