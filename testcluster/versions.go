package testcluster

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"mtm/testcluster/devcluster"
)

// TwoVersions gives the directories of programs of an old and a new PostgreSQL: the first and the last of MTM_PG_BINS, or else the
// machine's and version 18, which it fetches. Without them the test is skipped.
func TwoVersions(t testing.TB) (oldest, newest string) {
	t.Helper()
	bins := strings.Split(os.Getenv("MTM_PG_BINS"), ":")
	if oldest, newest = bins[0], bins[len(bins)-1]; oldest != newest {
		return oldest, newest
	}
	oldest, err := devcluster.FindPgBin()
	if err != nil {
		t.Skip(err)
	}
	if _, err := exec.LookPath("micromamba"); err != nil {
		t.Skip("scripts/fetch-pg.sh needs micromamba; or name two versions in MTM_PG_BINS")
	}
	top, err := output(t.Context(), "", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		t.Fatal(err)
	}
	dir, err := output(t.Context(), "", top+"/scripts/fetch-pg.sh", "18")
	if err != nil {
		t.Fatal(err)
	}
	if newest = dir; newest == oldest {
		t.Skip("it needs an older PostgreSQL beside 18: name two versions in MTM_PG_BINS")
	}
	return oldest, newest
}
