package conventions

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
)

// The site's navigation is made from the indexes: the README.md of docs, and that of docs/contributing.
func TestIndexHasARowForEveryPage(t *testing.T) {
	for name := range docs(t) {
		if dir, page := path.Split(name); strings.HasPrefix(dir, "docs/") && page != "README.md" {
			row := regexp.MustCompile(`(?m)^\| \[[^]]+\]\(` + regexp.QuoteMeta(page) + `\)`)
			require.Len(t, row.FindAllString(readDoc(t, dir+"README.md"), -1), 1, "rows of %sREADME.md for %s", dir, page)
		}
	}
}

func TestIndexForUsersLinksToNoPageForContributors(t *testing.T) {
	for _, match := range link.FindAllStringSubmatch(readDoc(t, "docs/README.md"), -1) {
		if match[1] != "contributing/README.md" {
			require.NotRegexp(t, `(?i)contributing|DESIGN\.md`, match[1], "list it in docs/contributing/README.md")
		}
	}
}

func TestSectionThatAHintNamesExists(t *testing.T) {
	match := regexp.MustCompile(`(docs/\S+\.md) under "([^"]+)"`).FindStringSubmatch(schema.UserObjectsFix)
	require.NotNil(t, match)
	require.Contains(t, readDoc(t, match[1]), "\n## "+match[2]+"\n")
}

func TestPagesThatHintsNameStay(t *testing.T) {
	for page, headings := range map[string][]string{
		"change-feeds.md": {"Move a feed", "pg_cron"}, "functions.md": {"Procedures that commit"},
		"install.md": {"User objects in schema mtm"}, "migrate.md": {"From a hosted server"},
	} {
		for _, title := range headings {
			require.True(t, strings.Contains(readDoc(t, "docs/"+page), "\n## "+title+"\n"), "released programs send their users to %q in %s", title, page)
		}
	}
}
