package schema

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

//go:embed publications.sql
var publicationsSQL string

const publicationWarningsSQL = `SELECT ARRAY(
	SELECT format('publication %I %s. Run ALTER PUBLICATION %1$I OWNER TO %3$s through a gateway, at the isolation level READ COMMITTED.', pubname,
		CASE WHEN puballtables THEN 'includes the tables of schema mtm, which a subscriber lacks' ELSE 'is FOR ALL TABLES, but leaves out a schema, whose tables its consumers must copy again' END,
		pubowner::regrole)
	FROM mtm.all_tables, pg_publication p
	WHERE CASE WHEN pubname = ANY (publications) THEN EXISTS (SELECT FROM mtm.unpublished_schemas(p.oid)) ELSE puballtables AND pubname <> 'mtm' END
	ORDER BY pubname) || ARRAY(` + lostTruncatesSQL + `)`

// lostTruncatesSQL finds the published parents that a peer cannot truncate: a payload names only logged partitions, and does not tell
// whether the others were emptied too. It locks no table of a user's.
const lostTruncatesSQL = `SELECT format('publication %I misses a TRUNCATE of %s that runs while this node is away, and refuses one from another node, '
		'because its partition %s is unlogged or foreign. '
		'Detach that partition or make it logged, turn publish_via_partition_root off, or take truncate out of publish.',
		pubname, a.relid, min(leaf.oid)::regclass)
	FROM pg_publication p, pg_class leaf, pg_partition_ancestors(leaf.oid) a (relid) JOIN pg_class parent ON parent.oid = a.relid
	WHERE EXISTS (SELECT FROM pg_publication WHERE pubviaroot) AND pubviaroot AND pubtruncate AND parent.relkind = 'p'
		AND leaf.relispartition AND (leaf.relkind = 'f' OR leaf.relkind = 'r' AND leaf.relpersistence = 'u')
		AND (puballtables OR (p.oid, parent.oid) IN (SELECT prpubid, prrelid FROM pg_publication_rel)
			OR (p.oid, parent.relnamespace) IN (SELECT pnpubid, pnnspid FROM pg_publication_namespace))
	GROUP BY pubname, a.relid ORDER BY 1 LIMIT 10`

// PublicationWarnings names each publication FOR ALL TABLES that does not have exactly the users' tables on this node, and up to ten
// tables whose TRUNCATE a publication would miss, with the fix. A schema that is not upgraded yet has none.
func PublicationWarnings(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	var warnings []string
	err := conn.QueryRow(ctx, publicationWarningsSQL).Scan(&warnings)
	if pg, is := errors.AsType[*pgconn.PgError](err); err == nil || is && pg.Code == "42P01" {
		return warnings, nil
	}
	return nil, fmt.Errorf("check the publications: %w", err)
}
