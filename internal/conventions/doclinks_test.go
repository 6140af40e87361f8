package conventions

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/schema"
)

// releasedSQLAnchors are the sections of docs/sql.md in release 0.3.0, to which others may have linked.
var releasedSQLAnchors = []string{
	"differences-from-a-single-postgresql", "transactions", "conflicts", "unknown-outcomes",
	"transactions-that-postgresql-cannot-prepare", "two-phase-commit", "data-types-and-constraints", "large-objects",
	"functions-and-triggers", "listen-and-notify", "ddl", "ddl-that-computes-values", "ddl-and-temporary-objects",
	"ddl-in-functions-and-do", "ddl-after-a-rollback-to-a-savepoint", "direct-writes-to-system-catalogs", "indexes-and-maintenance",
	"what-stays-on-one-node", "local-tables", "sequences", "ascending-mode", "dense-mode", "step-mode", "monotonic-mode",
	"block-mode", "roles-and-privileges", "trust-between-nodes", "sessions-and-the-protocol", "direct-connections", "comparing-nodes",
	"mtms-own-objects", "change-capture-schedulers-and-queues", "logical-replication-out-of-the-cluster",
	"logical-messages-and-replication-origins", "pg_cron", "pgq",
}

// An anchor is a heading still, or stands before a link to the section's new place. TestLinksInDocsResolve follows that link.
func TestReleasedAnchorsOfSQLPageResolve(t *testing.T) {
	page := readDoc(t, "docs/sql.md")
	found := anchors(page)
	for _, match := range regexp.MustCompile(`<a id="([^"]+)"></a>\[[^\]]+\]\([\w-]+\.md[#)]`).FindAllStringSubmatch(page, -1) {
		require.NotContains(t, found, match[1], "the anchor is there twice")
		found = append(found, match[1])
	}
	require.Subset(t, found, releasedSQLAnchors)
}

func TestSectionThatAHintNamesExists(t *testing.T) {
	match := regexp.MustCompile(`(docs/\S+\.md) under "([^"]+)"`).FindStringSubmatch(schema.UserObjectsFix)
	require.NotNil(t, match)
	require.Contains(t, readDoc(t, match[1]), "\n## "+match[2]+"\n")
}
