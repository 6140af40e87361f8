package conventions

import (
	"flag"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A name is what a user's script or application may depend on: a command, flag, setting, variable, metric, warning, route, JSON field or
// object of schema mtm. One reader finds the names of a tree, both for the list of the newest release and for the test.

var release = flag.String("release", "", "the commit of a release, whose names replace those in "+releasedNames)

const (
	releasedNames = "internal/conventions/testdata/released-names.txt"
	listHeader    = "# Generated; do not edit. At a release: go test ./internal/conventions -run ReleasedNames -release COMMIT\n"
)

// gone has the released names that were given up, each with words of the changelog's entry that gives the upgrade step.
var gone = map[string]string{}

// names is a set. A name's first word is its kind.
type names map[string]bool

func (n names) add(words ...string) { n[strings.Join(words, " ")] = true }

func TestReleasedNamesStay(t *testing.T) {
	if *release != "" {
		renewNames(t, *release)
	}
	programs, err := loadPrograms()
	require.NoError(t, err)
	present := namesOf(t, ".", programs)
	released := strings.Split(strings.TrimSpace(strings.TrimPrefix(readDoc(t, releasedNames), listHeader)), "\n")
	for _, name := range released {
		if !present[name] && gone[name] == "" {
			t.Errorf("the released name %q has gone: restore it, or give its upgrade step in the changelog and add it to gone", name)
		}
	}
	unreleased, _, _ := strings.Cut(strings.SplitN(readDoc(t, "CHANGELOG.md"), "\n## ", 2)[1], "\n## ")
	for name, entry := range gone {
		require.True(t, slices.Contains(released, name) && !present[name], "%q has not gone since the release: remove it from gone", name)
		require.True(t, strings.Contains(unreleased, entry), "the changelog does not tell that %q has gone", name)
	}
}

// namesOf finds the names of the tree at root.
func namesOf(t *testing.T, root string, programs []checked) names {
	found := names{}
	found.addGenerated(readManual(t, root))
	found.addDeclared(programs)
	found.addComposed(readDoc(t, root+"/packaging/container/compose.yaml"))
	return found
}

// renewNames lists the names of a release. It leaves out the settings and variables that the manual does not show.
func renewNames(t *testing.T, commit string) {
	out, err := exec.CommandContext(t.Context(), "scripts/release-source.sh", commit).Output()
	require.NoError(t, err)
	root := strings.TrimSpace(string(out))
	programs, err := programsIn(root)
	require.NoError(t, err)
	found, pages := namesOf(t, root, programs), readManual(t, root)
	maps.DeleteFunc(found, func(name string, _ bool) bool { return !pages.shows(name) })
	list := listHeader + strings.Join(slices.Sorted(maps.Keys(found)), "\n") + "\n"
	require.NoError(t, os.WriteFile(releasedNames, []byte(list), 0o644))
}
