package initcopy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
)

// This file runs one entry of pg_dump's script. What the donor has need not be what its statement would make today: a function may need the
// search_path or the privileges of the application's sessions, and rows may no longer satisfy a constraint.

// reach is how far the search_path goes that the users' functions are lent.
type reach int

const (
	noPath    reach = iota
	knownPath       // that of the table's owner, and then that of the database
	widePath        // also the schemas that the entry names, the function's own, and those of superusers and of the two owners
)

// lentMark ends each lent search_path, so that returnPathSQL knows it. There is no such schema.
const (
	lentMark      = contained + "_path"
	returnPathSQL = `UPDATE pg_proc SET proconfig = nullif(trim_array(proconfig, 1), '{}') WHERE proconfig[cardinality(proconfig)] ~ '^search_path=.*` + lentMark + `$'`
)

// lendPathSQL gives a search_path to each user's function that has none. The session's own stays empty: it could change what the names in the
// entry mean, and from PostgreSQL 17 on an index build ignores it. The table is the first relation that the entry names.
func (o object) lendPathSQL(r reach) string {
	var schemas, names []string
	for i := range o.Tokens {
		if o.Word(i+1) == "." {
			schemas, names = append(schemas, o.name(i)), append(names, o.name(i+2))
		}
	}
	return fmt.Sprintf(`WITH owner AS (
		SELECT relowner FROM unnest(%[1]s, %[2]s) WITH ORDINALITY named (schema, name, n) JOIN pg_namespace s ON nspname = schema
		JOIN pg_class ON (relnamespace, relname) = (s.oid, name) ORDER BY n LIMIT 1)
	UPDATE pg_proc SET proconfig = proconfig || ('search_path=' || concat_ws(',',
		(SELECT nullif(substr(c, 13), '') FROM pg_db_role_setting, unnest(setconfig) c WHERE setrole = (TABLE owner) AND starts_with(c, 'search_path=')
			AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) ORDER BY setdatabase DESC LIMIT 1),
		(SELECT nullif(reset_val, '') FROM pg_settings WHERE name = 'search_path'),
		(SELECT string_agg(quote_ident(nspname), ',' ORDER BY array_position(%[1]s, nspname::text), s.oid <> pronamespace, s.oid)
			FROM pg_namespace s JOIN pg_authid r ON r.oid = nspowner WHERE %[3]t AND nspname !~ '^(pg_|information_schema$|mtm$|mtm_co)'
			AND (nspname = ANY (%[1]s) OR s.oid = pronamespace OR rolsuper OR r.oid IN (proowner, (TABLE owner), 'pg_database_owner'::regrole))),
		'%[4]s'))
	WHERE oid >= 16384 AND (%[3]t OR prolang IN (SELECT oid FROM pg_language WHERE lanname NOT IN ('c', 'internal')))
		AND pronamespace IS DISTINCT FROM to_regnamespace('mtm') AND NOT EXISTS (SELECT FROM unnest(proconfig) c WHERE starts_with(c, 'search_path='))`,
		textArray(schemas), textArray(names), r == widePath, lentMark)
}

// create runs e, and retries it after a failure that it knows a remedy for. rest are the later entries.
func (t *Target) create(ctx context.Context, conn *pgx.Conn, e object, rest []object) error {
	var path reach
	var granted bool
	var note string // set once the rows are taken as they are
	for text := e.unvalidated(); ; {
		sql := e.settings + text
		if path != noPath { // in one transaction
			sql = strings.Join([]string{e.lendPathSQL(path), sql, resetSQL, returnPathSQL}, "\n;")
		}
		err := run(ctx, conn, sql)
		var code string
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
			code = pg.Code
		}
		switch lost := pgpool.NeedsPath(err); {
		case err == nil:
			if note != "" {
				*t.notes = append(*t.notes, note)
			}
			return run(ctx, conn, resetSQL, containNewSQL)
		case lost && path == noPath:
			path = knownPath
		case !granted && (lost || code == "42501"):
			// A user's function may lack a privilege that the dump grants only later. A missing USAGE on a schema shows as an unknown name, because
			// search_path skips that schema.
			granted = true
			grantEarly(ctx, conn, rest)
		case lost && path == knownPath:
			path = widePath
		case lost:
			return fmt.Errorf("%w; if its functions need a setting, make that a default of the database: ALTER DATABASE ... SET", err)
		case note == "" && code == "23505" && e.has(0, "CREATE", "UNIQUE", "INDEX") && e.computed:
			text = e.withDuplicates()
			note = fmt.Sprintf("the functions of unique index %s give equal keys for several rows. Correct those rows, and run: REINDEX INDEX CONCURRENTLY %[1]s", e.index())
		case note == "" && code == "23503" && e.foreignKey() > 0:
			text = e.withOrphans()
			note = fmt.Sprintf("rows of table %s violate its foreign key %s, as on the donor", e.part(e.foreignKey()-3, e.foreignKey()).Source, e.Word(e.foreignKey()+2))
		default:
			return err
		}
	}
}

// withDuplicates builds the entry's unique index without comparing the rows that exist. It is unique for later rows.
func (o object) withDuplicates() string {
	return o.without(1, 1) + "\n; UPDATE pg_catalog.pg_index SET indisunique = true WHERE indexrelid = " + mtm.QuoteLiteral(o.index()) + "::pg_catalog.regclass"
}

// foreignKey returns the position of ADD if the entry adds a foreign key, or -1.
func (o object) foreignKey() int {
	if add := o.find("ADD", "CONSTRAINT"); o.has(0, "ALTER", "TABLE") && add >= 5 && o.has(add+3, "FOREIGN", "KEY") {
		return add
	}
	return -1
}

// withOrphans adds the entry's foreign key as valid, without looking at the rows. A partitioned table takes no NOT VALID key before PostgreSQL 18,
// but it adopts those of its partitions.
func (o object) withOrphans() string {
	add := o.foreignKey()
	return "DO " + mtm.QuoteLiteral(fmt.Sprintf(`DECLARE root regclass := %s; leaf regclass; BEGIN
		FOR leaf IN SELECT oid FROM pg_class WHERE relkind = 'r' AND oid IN (SELECT root UNION SELECT relid FROM pg_partition_tree(root)) LOOP
			EXECUTE format('ALTER TABLE ONLY %%s %%s NOT VALID', leaf, %s);
		END LOOP;
		UPDATE pg_constraint SET convalidated = true WHERE contype = 'f' AND NOT convalidated AND xmin = pg_current_xact_id()::xid;
		IF leaf IS DISTINCT FROM root THEN EXECUTE format('ALTER TABLE %%s %%s', root, %[2]s); END IF;
	END`, mtm.QuoteLiteral(o.part(add-3, add).Source), mtm.QuoteLiteral(o.part(add, o.find(";")).Source)))
}
