package conventions

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// These tests compare docs/contributing/schema.md with the text of sql/schema/*.sql. They do not see names that a script computes.
var (
	sqlComment = regexp.MustCompile(`(?m)(^|\s)--.*$`)
	sqlRoutine = regexp.MustCompile(`CREATE (?:OR REPLACE )?(?:FUNCTION|PROCEDURE) mtm\.(\w+)`)
	// An event trigger is a statement, or a row of the list in protect.sql.
	sqlEventTrigger = regexp.MustCompile(`(?:CREATE EVENT TRIGGER "|\(')([!~]mtm_\w+)(?:" ON |', '|', \$w\$)(\w+)`)
	sqlCatalogWrite = regexp.MustCompile(`\b(?:UPDATE|(?:INSERT|MERGE) INTO|DELETE FROM)\s+(?:ONLY\s+)?(?:pg_catalog\.)?(pg_\w+)`)
	// The lines of a routine's body are indented, or start with a word of PL/pgSQL.
	sqlStatement = regexp.MustCompile(`(?m)^(?:CREATE|ALTER|DROP|DO|INSERT|UPDATE|DELETE|GRANT|REVOKE)\b.*`)
	quotedName   = regexp.MustCompile("`([^`]+)`")
)

func TestSchemaMapListsRoutines(t *testing.T) {
	var listed, defined []string
	for _, row := range schemaMapRows(t, "Routines") {
		listed = append(listed, row[2]...)
	}
	for _, text := range schemaScripts(t) {
		for _, match := range sqlRoutine.FindAllStringSubmatch(text, -1) {
			defined = append(defined, match[1])
		}
	}
	defined = append(defined, "daemon_rows", "node_rows", "peer_rows", "in_doubt_rows") // a loop in status.sql makes these
	require.ElementsMatch(t, sortedSet(defined), sortedSet(listed), "list A is the SQL, list B docs/contributing/schema.md")
}

func TestSchemaMapListsEventTriggersInOrder(t *testing.T) {
	listed, defined := map[string][]string{}, map[string][]string{}
	event := ""
	for _, row := range schemaMapRows(t, "Event triggers") {
		if len(row[0]) > 0 {
			event = row[0][0]
		}
		listed[event] = append(listed[event], row[1]...)
	}
	for _, text := range schemaScripts(t) {
		for _, match := range sqlEventTrigger.FindAllStringSubmatch(text, -1) {
			defined[match[2]] = sortedSet(append(defined[match[2]], match[1])) // PostgreSQL fires them by name
		}
	}
	require.Equal(t, defined, listed, "expected is the SQL, actual docs/contributing/schema.md")
}

func TestSchemaMapListsCatalogWrites(t *testing.T) {
	var listed, written []string
	for _, row := range schemaMapRows(t, "Direct writes to catalogs") {
		for _, writer := range row[0] {
			for _, catalog := range row[1] {
				listed = append(listed, writer+" writes "+catalog)
			}
		}
	}
	for file, text := range schemaScripts(t) {
		for _, at := range sqlCatalogWrite.FindAllStringSubmatchIndex(text, -1) {
			statements := sqlStatement.FindAllString(text[:at[1]], -1)
			writer := file
			if routine := sqlRoutine.FindStringSubmatch(statements[len(statements)-1]); routine != nil {
				writer = routine[1]
			}
			written = append(written, writer+" writes "+text[at[2]:at[3]])
		}
	}
	require.ElementsMatch(t, sortedSet(written), listed, "list A is the SQL, list B docs/contributing/schema.md")
}

// schemaScripts maps the name of each script to its text without comments.
func schemaScripts(t *testing.T) map[string]string {
	t.Helper()
	names, err := filepath.Glob("sql/schema/*.sql")
	require.NoError(t, err)
	scripts := map[string]string{}
	for _, name := range names {
		scripts[filepath.Base(name)] = sqlComment.ReplaceAllString(readDoc(t, name), "")
	}
	return scripts
}

// schemaMapRows gives the quoted names in each cell, for the table rows of a section that have three cells or more.
func schemaMapRows(t *testing.T, heading string) (rows [][][]string) {
	t.Helper()
	_, section, found := strings.Cut(readDoc(t, "docs/contributing/schema.md"), "\n## "+heading+"\n")
	require.True(t, found, "docs/contributing/schema.md has no section %q", heading)
	section, _, _ = strings.Cut(section, "\n## ")
	for line := range strings.Lines(section) {
		cells := strings.Split(line, "|")
		if len(cells) < 5 || !strings.Contains(line, "`") {
			continue
		}
		row := make([][]string, len(cells)-2)
		for i := range row {
			for _, match := range quotedName.FindAllStringSubmatch(cells[i+1], -1) {
				row[i] = append(row[i], match[1])
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func sortedSet(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// TestScriptsAreASCII: the programs send them to databases of any encoding.
func TestScriptsAreASCII(t *testing.T) {
	names, err := filepath.Glob("sql/schema/*.sql")
	require.NoError(t, err)
	for _, name := range append(names, "admin/verify/catalog.sql") {
		require.Empty(t, regexp.MustCompile(`.*[^[:ascii:]].*`).FindString(readDoc(t, name)), name)
	}
}
