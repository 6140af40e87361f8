package conventions

import (
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The site's navigation is made from the index.
func TestIndexHasARowForEveryPage(t *testing.T) {
	index := readDoc(t, "docs/README.md")
	for name := range docs(t) {
		if dir, page := path.Split(name); dir == "docs/" && page != "README.md" {
			rows := regexp.MustCompile(`(?m)^\| \[[^]]+\]\(`+regexp.QuoteMeta(page)+`\)`).FindAllString(index, -1)
			require.Len(t, rows, 1, "rows of docs/README.md for %s", page)
		}
	}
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
