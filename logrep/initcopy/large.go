package initcopy

import (
	"context"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"

	"mtm/internal/compare/rowdigest"
)

// Large objects are copied to a new node as rows of their catalogs, so that each node has the same pages. If the copy loses its snapshot on the
// source node, the large objects are copied again from the start.

// largeTablesSQL describes the two catalogs of large objects as tables to copy, with their names, columns and sizes, in the format of tablesSQL. It
// returns no rows if the database has no large objects.
const largeTablesSQL = `SELECT name, false, false, columns, pg_relation_size(name), pg_table_size(name)
	FROM (VALUES ('` + rowdigest.PagesTable + `', 'loid, pageno, data'), ('` + rowdigest.ObjectsTable + `', '')) c (name, columns)
	WHERE EXISTS (SELECT FROM pg_largeobject_metadata) OR EXISTS (SELECT FROM pg_largeobject)`

// isLarge reports whether p is a piece of one of the catalogs of large objects.
func (p Piece) isLarge() bool {
	return p.Table == rowdigest.PagesTable || p.Table == rowdigest.ObjectsTable
}

// putObjectsSQL inserts the large objects from the temporary table objects into the catalogs, with their dependencies, comments and labels.
// PostgreSQL records no dependency on roles with OIDs below 12000, and rejects an empty list of privileges that a cast has made.
const putObjectsSQL = `
WITH made AS (INSERT INTO pg_largeobject_metadata SELECT oid, quote_ident(owner)::regrole,
	CASE acl WHEN '{}' THEN acldefault('c', 10) ELSE acl::aclitem[] END FROM pg_temp.objects RETURNING *)
INSERT INTO pg_shdepend SELECT d.oid, 'pg_largeobject'::regclass, m.oid, 0, 'pg_authid'::regclass, r.role, CASE r.role WHEN m.lomowner THEN 'o' ELSE 'a' END
FROM pg_database d, made m, LATERAL (SELECT m.lomowner UNION SELECT unnest(ARRAY[grantor, grantee]) FROM aclexplode(m.lomacl)) r (role)
WHERE d.datname = current_database() AND r.role >= 12000;
WITH notes AS (SELECT oid, n.* FROM pg_temp.objects, jsonb_to_recordset(notes::jsonb) n (provider text, note text)),
	comments AS (INSERT INTO pg_description SELECT oid, 'pg_largeobject'::regclass, 0, note FROM notes WHERE provider IS NULL)
INSERT INTO pg_seclabel SELECT oid, 'pg_largeobject'::regclass, 0, provider, note FROM notes WHERE provider IS NOT NULL`

// copyObjects loads the OIDs, owners, privileges, comments and labels of large objects from the COPY data in r into the new database's catalogs.
func copyObjects(ctx context.Context, conn *pgx.Conn, r io.Reader) error {
	if err := run(ctx, conn, "CREATE TEMPORARY TABLE objects (oid oid, owner text, acl text, notes text) ON COMMIT DROP"); err != nil {
		return err
	}
	if _, err := conn.PgConn().CopyFrom(ctx, r, "COPY pg_temp.objects FROM STDIN"+rawBytes); err != nil {
		return fmt.Errorf("copy large objects: %w", err)
	}
	return run(ctx, conn, putObjectsSQL)
}

// forgetLargeSQL removes all large objects.
const forgetLargeSQL = `DELETE FROM pg_largeobject; DELETE FROM pg_largeobject_metadata;
	DELETE FROM pg_shdepend WHERE classid = 'pg_largeobject'::regclass AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database());
	DELETE FROM pg_description WHERE classoid = 'pg_largeobject'::regclass; DELETE FROM pg_seclabel WHERE classoid = 'pg_largeobject'::regclass`
