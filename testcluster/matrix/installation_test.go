package matrix

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/testcluster/devcluster"
)

const tagList = "tcop/cmdtaglist.h"

// withoutStatement has the command tags that no statement has. PostgreSQL keeps them for its event triggers, or as the stem of other tags.
var withoutStatement = []string{
	"???", "ALTER ACCESS METHOD", "ALTER CAST", "ALTER CONSTRAINT", "ALTER TRANSFORM", "CLOSE", "CREATE CONSTRAINT", "CREATE ROUTINE", "DISCARD",
	"DROP CONSTRAINT", "LOGIN",
}

// installed returns the directory of PostgreSQL's programs, and their major version.
func installed(t *testing.T) (bin string, major int) {
	t.Helper()
	bin, err := devcluster.FindPgBin()
	require.NoError(t, err)
	major, err = devcluster.MajorVersion(t.Context(), bin)
	require.NoError(t, err)
	return bin, major
}

// serverHeaders returns the directory of the tested server's C headers. scripts/deps.sh looks in the same places.
func serverHeaders(t *testing.T) string {
	t.Helper()
	missing := t.Skip
	if os.Getenv("CI") != "" {
		missing = t.Fatal
	}
	bin, major := installed(t)
	debian := "/usr/include/postgresql/" + strconv.Itoa(major)
	for _, dir := range []string{bin + "/../include", bin + "/../../../../.." + debian, debian, cmp.Or(os.Getenv("MTM_TOOLS"), "../../.cache/tools") + "/root" + debian} {
		if _, err := os.Stat(filepath.Join(dir, "server", tagList)); err == nil {
			return filepath.Join(dir, "server")
		}
	}
	missing("PostgreSQL's server headers are missing: run scripts/deps.sh test")
	return ""
}

// buildLabelProvider returns the path of a library without which SECURITY LABEL always fails.
func buildLabelProvider(t *testing.T) string {
	t.Helper()
	headers := serverHeaders(t)
	dir, err := os.MkdirTemp("", "mtm-labels-") //nolint:usetesting // PostgreSQL's user cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, os.Chmod(dir, 0o755))
	library := filepath.Join(dir, "labels.so")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "xlocale.h"), nil, 0o600)) // conda-forge's build includes it, and newer C libraries lack it
	said, err := exec.CommandContext(t.Context(), "cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-I", headers, "-I", dir, "-o", library, "testdata/labels.c").CombinedOutput()
	require.NoError(t, err, "%s", said)
	return library
}

func TestEveryCommandTagHasASample(t *testing.T) {
	t.Parallel()
	list, err := os.ReadFile(filepath.Join(serverHeaders(t), tagList))
	require.NoError(t, err)
	var tags []string
	for _, entry := range regexp.MustCompile(`(?m)^PG_CMDTAG\(\w+, "([^"]+)"`).FindAllSubmatch(list, -1) {
		tags = append(tags, string(entry[1]))
	}
	require.Contains(t, tags, "CREATE TABLE")
	slices.Sort(tags)

	covered := slices.Clone(withoutStatement)
	for _, s := range samples(t) {
		tag := s.tag
		for _, candidate := range tags {
			if s.tag == "" && strings.HasPrefix(s.sql+" ", candidate+" ") {
				tag = candidate // the last one is the longest
			}
		}
		assert.Contains(t, tags, tag, s.sql)
		covered = append(covered, tag)
	}
	assert.Empty(t, slices.DeleteFunc(tags, func(tag string) bool { return slices.Contains(covered, tag) }), "command tags without a sample")
}
