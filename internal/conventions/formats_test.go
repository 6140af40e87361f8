package conventions

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/releases"
	"mtm/proto"
	"mtm/sql/schema"
)

func TestTableOfFormatsHasTheVersionsOfTheCode(t *testing.T) {
	var rows string
	for _, r := range releases.All {
		rows += fmt.Sprintf("| %s | %d | %d | %d | %d | %d | %d |\n", r.Name, r.Record, r.Schema, r.Note, r.Events, r.Referee, r.Bundle)
	}
	require.Contains(t, readDoc(t, "docs/contributing/formats.md"), fmt.Sprintf("|\n%s| this one | %d | %d | ", rows, proto.RecordVersion, schema.SchemaVersion))
}

// TestEveryReleaseHasAFixture fails from the day on which the changelog names a release. The tests that open a fixture compare its
// formats with the table of releases.
func TestEveryReleaseHasAFixture(t *testing.T) {
	var named, listed []releases.Name
	for _, heading := range regexp.MustCompile(`(?m)^## (\d+\.\d+\.\d+)`).FindAllStringSubmatch(readDoc(t, "CHANGELOG.md"), -1) {
		named = append(named, releases.Name(heading[1]))
	}
	for _, r := range releases.All {
		listed = append(listed, r.Name)
		require.NotEmpty(t, r.Read(t, releases.InstallSQL))
	}
	require.ElementsMatch(t, named, listed, "list A is CHANGELOG.md; docs/contributing/formats.md says how to add a release")
}
