package initcopy

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/globals"
)

// A REVOKE takes back only what its own role has granted, so a copy must keep every grantor.

// delegatedSQL gives statements for each ACL in which not only the owner has granted. A dump repeats such a GRANT as its grantor, which records the
// owner if the grantor has become a superuser, and does nothing if its grant option comes later in the ACL.
const delegatedSQL = `SELECT format($$UPDATE %s SET %I = %L FROM %s a WHERE %s;
		INSERT INTO pg_shdepend SELECT DISTINCT d.oid, a.*, 'pg_authid'::regclass, role, 'a'::"char"
		FROM pg_database d, %4$s a, aclexplode(%3$L), unnest(ARRAY[grantor, grantee]) role
		WHERE datname = current_database() AND role >= 16384 AND role <> %6$L::regrole AND NOT EXISTS (SELECT FROM pg_shdepend s
			WHERE (s.dbid, s.classid, s.objid, s.objsubid, s.refobjid, s.deptype) = (d.oid, a.classid, a.objid, a.objsubid, role, 'a'))$$,
	catalog::regclass, field, acl, format('pg_get_object_address(%L, %L, %L)', type, object_names, object_args),
	CASE sub WHEN 0 THEN 'oid = a.objid' ELSE '(attrelid, attnum) = (a.objid, a.objsubid)' END, owner::regrole)
FROM (SELECT tableoid, 'relacl', tableoid, oid, 0, relowner, relacl FROM pg_class
	UNION ALL SELECT a.tableoid, 'attacl', c.tableoid, c.oid, attnum, relowner, attacl FROM pg_attribute a JOIN pg_class c ON c.oid = attrelid
		WHERE attnum > 0 AND NOT attisdropped
	UNION ALL SELECT tableoid, 'proacl', tableoid, oid, 0, proowner, proacl FROM pg_proc
	UNION ALL SELECT tableoid, 'nspacl', tableoid, oid, 0, nspowner, nspacl FROM pg_namespace
	UNION ALL SELECT tableoid, 'typacl', tableoid, oid, 0, typowner, typacl FROM pg_type
	UNION ALL SELECT tableoid, 'lanacl', tableoid, oid, 0, lanowner, lanacl FROM pg_language
	UNION ALL SELECT tableoid, 'fdwacl', tableoid, oid, 0, fdwowner, fdwacl FROM pg_foreign_data_wrapper
	UNION ALL SELECT tableoid, 'srvacl', tableoid, oid, 0, srvowner, srvacl FROM pg_foreign_server
) o (catalog, field, class, id, sub, owner, acl), pg_identify_object_as_address(class, id, sub)
WHERE cardinality(acl) > 0 AND EXISTS (SELECT FROM aclexplode(nullif(acl, '{}')) WHERE grantor <> owner)
	AND (id >= 16384 OR type = 'schema') AND object_names[1] !~ '^(mtm$|pg_temp)'`

func readGrantors(ctx context.Context, conn *pgx.Conn, d *Description) (err error) {
	if d.ByGrantor, err = globals.ReadGranted(ctx, conn); err != nil {
		return err
	}
	for i, f := range d.ByGrantor {
		if f.Class == globals.OfDatabase {
			d.ByGrantor[i].Object = ""
		}
	}
	d.Delegated, err = names(ctx, conn, delegatedSQL)
	return err
}

// alignGrantors gives the memberships and privileges that keep selects the grantors that they have at the source.
func alignGrantors(ctx context.Context, conn *pgx.Conn, d Description, keep func(globals.Fact) bool) error {
	sql, err := globals.GrantorStatements(ctx, conn, only(d.ByGrantor, keep))
	if err != nil {
		return err
	}
	return run(ctx, conn, strings.Join(sql, "; "))
}

// restoreDelegated gives objects the source's ACLs. Another major version may have other privileges, and keeps what the dump has made.
func restoreDelegated(ctx context.Context, conn *pgx.Conn, d Description) error {
	var major int
	if err := conn.QueryRow(ctx, "SELECT current_setting('server_version_num')::int / 10000").Scan(&major); err != nil || major != d.Version/10000 {
		return err
	}
	return run(ctx, conn, d.Delegated...)
}

// tablespaceGrants returns the source's privileges on the tablespaces that this server has too.
func tablespaceGrants(ctx context.Context, conn *pgx.Conn, d Description) ([]globals.Fact, error) {
	here, err := names(ctx, conn, "SELECT spcname::text FROM pg_tablespace")
	return only(d.ByGrantor, func(f globals.Fact) bool { return f.Class == globals.OfTablespace && slices.Contains(here, f.Object) }), err
}
