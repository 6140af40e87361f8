package rowdigest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/compare/rowdigest"
	"mtm/testcluster"
)

// The select lists are those of releases 0.1.0 and 0.2.0, whose nodes send their digests during an upgrade.
func TestDigestsAreThoseOfTheReleases(t *testing.T) {
	db := testcluster.Start(t, testcluster.Options{Nodes: 1, PostgresOnly: true}).Node(1).ConnectPg().PgConn()
	digests := func(list string) [][][]byte {
		result := db.ExecParams(t.Context(), `WITH t AS (SELECT n % 900 AS a, nullif(repeat('é"', n % 3), '') AS b FROM generate_series(1, 2000) n)
			SELECT `+list+` FROM t GROUP BY 1 ORDER BY 1`, nil, nil, nil, nil).Read()
		require.NoError(t, result.Err)
		require.NotEmpty(t, result.Rows)
		return result.Rows
	}
	const hash = `hashtextextended(ROW(a, b)::text COLLATE "C", 0)`
	row := rowdigest.TextOf("a", "b")
	for released, rows := range map[string]rowdigest.Rows{
		`(` + hash + ` & 255)::int, count(*), sum(` + hash + `)`: {Row: rowdigest.TextOf("t.*"), Buckets: 256},

		`hashtextextended(ROW(a)::text COLLATE "C", 0) & 16383::int8, count(*), sum(` + hash + `)`: {Row: row, Key: rowdigest.TextOf("a"), Buckets: 1 << 14},

		`(` + hash + ` & 65535)::int, count(*), sum(` + hash + `), sum(hashtextextended(ROW(a, b)::text COLLATE "C", 1))`: {Row: row, Buckets: 1 << 16, Wide: true},
	} {
		require.Equal(t, digests(released), digests(rows.Digests()), released)
	}
}
