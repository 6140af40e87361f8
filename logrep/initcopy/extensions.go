package initcopy

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// Extension holds the owner and the version of an extension. A dump omits both, so the restoring role would own the default version.
type Extension struct {
	Name, Owner string   // the names of the extension and of its owning role, without SQL quoting
	Version     string   // the installed version
	Members     []string // ALTER ... OWNER TO statements for the member objects that another role owns
}

// extensionsSQL reads the fields of each Extension. Tables come first in Members, because their sequences and row types change owner with them.
const extensionsSQL = `WITH owned (class, id, owner, word) AS (
	SELECT tableoid, oid, relowner, CASE relkind WHEN 'c' THEN 'TYPE' ELSE 'TABLE' END FROM pg_class WHERE relkind NOT IN ('i', 'I', 't')
	UNION ALL SELECT tableoid, oid, typowner, 'TYPE' FROM pg_type t WHERE NOT EXISTS (SELECT FROM pg_type e WHERE e.oid = t.typelem AND e.typarray = t.oid)
		AND NOT EXISTS (SELECT FROM pg_class WHERE oid = t.typrelid AND relkind <> 'c')
	UNION ALL SELECT tableoid, oid, proowner, 'ROUTINE' FROM pg_proc UNION ALL SELECT tableoid, oid, nspowner, 'SCHEMA' FROM pg_namespace
	UNION ALL SELECT tableoid, oid, oprowner, 'OPERATOR' FROM pg_operator UNION ALL SELECT tableoid, oid, opcowner, 'OPERATOR CLASS' FROM pg_opclass
	UNION ALL SELECT tableoid, oid, opfowner, 'OPERATOR FAMILY' FROM pg_opfamily UNION ALL SELECT tableoid, oid, collowner, 'COLLATION' FROM pg_collation
	UNION ALL SELECT tableoid, oid, conowner, 'CONVERSION' FROM pg_conversion UNION ALL SELECT tableoid, oid, lanowner, 'LANGUAGE' FROM pg_language
	UNION ALL SELECT tableoid, oid, cfgowner, 'TEXT SEARCH CONFIGURATION' FROM pg_ts_config
	UNION ALL SELECT tableoid, oid, dictowner, 'TEXT SEARCH DICTIONARY' FROM pg_ts_dict
	UNION ALL SELECT tableoid, oid, fdwowner, 'FOREIGN DATA WRAPPER' FROM pg_foreign_data_wrapper
	UNION ALL SELECT tableoid, oid, srvowner, 'SERVER' FROM pg_foreign_server UNION ALL SELECT tableoid, oid, evtowner, 'EVENT TRIGGER' FROM pg_event_trigger
), members AS (
	SELECT d.refobjid AS extension, o.*, (SELECT relkind FROM pg_class WHERE tableoid = o.class AND oid = o.id) AS relkind
	FROM pg_depend d JOIN owned o ON (o.class, o.id) = (d.classid, d.objid) WHERE d.deptype = 'e'
)
SELECT extname::text, pg_get_userbyid(extowner)::text, extversion, ARRAY(
	SELECT format('ALTER %s %s OWNER TO %s', word, (pg_identify_object(class, id, 0)).identity, owner::regrole) FROM members
	WHERE extension = x.oid AND owner <> extowner ORDER BY relkind IS NULL OR relkind = 'S', id)
FROM pg_extension x WHERE oid >= 16384 ORDER BY oid`

func readExtensions(ctx context.Context, conn *pgx.Conn, d *Description) (err error) {
	rows, _ := conn.Query(ctx, extensionsSQL)
	d.Extensions, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Extension])
	return err
}

// asOwner wraps the CREATE EXTENSION statement create, so that the extension and its member objects get the owners that they have on the source node.
// An owner that is no superuser is made one until the statement has run. That is safe: no other session sees it, and the restore has not created any
// ordinary role's function yet. Missing members are skipped, because this server may have another version of the extension.
func (x Extension) asOwner(create string, isSuperuser bool) string {
	owner := ident(x.Owner)
	sql := fmt.Sprintf("SET LOCAL ROLE %s; %s; RESET ROLE;", owner, create)
	if !isSuperuser {
		sql = fmt.Sprintf("ALTER ROLE %s SUPERUSER; %s ALTER ROLE %[1]s NOSUPERUSER;", owner, sql)
	}
	var steps strings.Builder
	for _, alter := range x.Members {
		fmt.Fprintf(&steps, "BEGIN EXECUTE %s; EXCEPTION WHEN undefined_function OR undefined_object OR undefined_table OR invalid_schema_name "+
			"OR wrong_object_type THEN NULL; END;", mtm.QuoteLiteral(alter))
	}
	return sql + " DO " + mtm.QuoteLiteral("BEGIN "+steps.String()+" END")
}

// withOwner returns the dump entry e, changed so that an extension which it creates gets the version and the owners that it has in d. A server
// of another major version may lack that version of the extension, and then installs its default one.
func (e object) withOwner(ctx context.Context, conn *pgx.Conn, d Description) (object, error) {
	for _, x := range d.Extensions {
		if e.extension() != x.Name {
			continue
		}
		var isSuperuser, available bool
		var major int
		err := conn.QueryRow(ctx, `SELECT rolsuper, EXISTS (SELECT FROM pg_available_extension_versions WHERE name = $2 AND version = $3),
			current_setting('server_version_num')::int / 10000 FROM pg_roles WHERE rolname = $1`, x.Owner, x.Name, x.Version).Scan(&isSuperuser, &available, &major)
		switch {
		case err != nil:
			return e, err
		case available:
			e.Source = e.insert(e.find(";"), " VERSION "+mtm.QuoteLiteral(x.Version))
		case major == d.Version/10000:
			return e, fmt.Errorf("this server cannot install version %s of extension %s: install the package that the donor has, or run ALTER EXTENSION %s UPDATE in the cluster",
				x.Version, x.Name, ident(x.Name))
		}
		e.lexed = lex(x.asOwner(e.Source, isSuperuser))
		break
	}
	return e, nil
}
