package initcopy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/pgpool"
	"mtm/logrep"
)

// A superuser fills the copy, and much of that work evaluates code that ordinary roles wrote: COPY, the validation of foreign keys and
// partitions, even a constant in a definition. Nobody else uses the database meanwhile, so its catalog is changed to contain that code:
//
//   - Every function of an ordinary role is SECURITY DEFINER. It has that role's rights whoever calls it, and cannot change its role.
//   - An event trigger refuses DDL of such a role, by which it could undo that, or create another function.
//   - The checks of domains accept everything, since they can call PostgreSQL's own functions that run any query.
//
// All other expressions that a copy evaluates must be immutable.

// contained is a schema that exists while a superuser restores a database from another node. To keep ordinary roles' code from running with superuser
// rights, mtm makes their functions SECURITY DEFINER and disables domain checks. The schema lists both, so that they can be restored.
const contained = "mtm_contained"

// containSQL keeps ordinary roles' functions and domain checks from running with superuser rights while a superuser restores a database from another
// node. Loading rows and building indexes can call such code. It may be run repeatedly.
const containSQL = `DO $do$ BEGIN IF pg_catalog.to_regnamespace('` + contained + `') IS NULL THEN
	CREATE SCHEMA ` + contained + ` CREATE TABLE functions (id oid PRIMARY KEY) CREATE TABLE checks (id oid PRIMARY KEY, tree text);
	CREATE FUNCTION ` + contained + `.node_tree(cstring) RETURNS pg_node_tree LANGUAGE internal STRICT AS 'textin';
	CREATE FUNCTION ` + contained + `.refuse() RETURNS event_trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$ BEGIN
		IF current_user <> session_user AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user) THEN -- a dump's GRANT has its grantor's session
			RAISE EXCEPTION 'a function of role % ran % while the database was copied', current_user, tg_tag USING ERRCODE = 'insufficient_privilege';
		END IF;
	END $$;
	CREATE EVENT TRIGGER ` + contained + ` ON ddl_command_start EXECUTE FUNCTION ` + contained + `.refuse();
	ALTER EVENT TRIGGER ` + contained + ` ENABLE ALWAYS;
END IF; END $do$;` + containNewSQL

// containNewSQL keeps newly restored code of ordinary roles from running with the restoring superuser's rights: it makes their functions SECURITY
// DEFINER, and disables the checks of domains. releaseSQL undoes both after the restore.
const containNewSQL = `
WITH changed AS (UPDATE pg_catalog.pg_proc SET prosecdef = true
	WHERE oid >= 16384 AND NOT prosecdef AND proowner IN (SELECT oid FROM pg_catalog.pg_authid WHERE NOT rolsuper) RETURNING oid)
INSERT INTO ` + contained + `.functions SELECT oid FROM changed ON CONFLICT DO NOTHING;
WITH noted AS (INSERT INTO ` + contained + `.checks SELECT oid, conbin::text FROM pg_catalog.pg_constraint WHERE contypid >= 16384 AND contype = 'c'
	ON CONFLICT DO NOTHING RETURNING id)
UPDATE pg_catalog.pg_constraint SET conbin = ` + contained + `.node_tree(
	'{CONST :consttype 16 :consttypmod -1 :constcollid 0 :constlen 1 :constbyval true :constisnull true :location -1 :constvalue <>}')
FROM noted WHERE oid = id`

// releaseSQL undoes the precautions against ordinary roles' code (containSQL) once a database is restored: it enables domain checks, and takes
// SECURITY DEFINER off those roles' functions. It first drops the schema that lists them, because the DROP may fire a user's event trigger, which
// must not run as superuser. It does nothing in a copy that an older mtmd began, which lacks the schema.
const releaseSQL = `DO $$ DECLARE functions oid[]; BEGIN IF to_regnamespace('` + contained + `') IS NOT NULL THEN
	UPDATE pg_constraint SET conbin = ` + contained + `.node_tree(textout(tree)) FROM ` + contained + `.checks WHERE oid = id;
	functions := ARRAY(SELECT id FROM ` + contained + `.functions);
	DROP SCHEMA ` + contained + ` CASCADE;
	UPDATE pg_proc SET prosecdef = false WHERE oid = ANY (functions);
END IF; END $$`

// resetSQL resets the session that restores a database. A statement of the restore, such as an index build, may have called a user's function that
// changed settings.
const resetSQL = "RESET ALL; " + pgpool.EventTriggersOn + "; " + emptyPath

// contain runs f in a superuser's session on the database that is being restored from another node. Ordinary roles' functions, which loading rows or
// building an index may call, run there with their owners' rights instead of the superuser's.
func (t *Target) contain(ctx context.Context, f func(*pgx.Conn) error) error {
	err := t.inside(ctx, func(conn *pgx.Conn) error {
		if err := run(ctx, conn, containSQL); err != nil {
			return err
		}
		return f(conn)
	})
	return errors.Join(err, t.inside(ctx, func(conn *pgx.Conn) error { return run(ctx, conn, releaseSQL) }))
}

// grantEarly runs the entries of a pg_dump script that set privileges on existing objects, and empties them so that they do not run twice. A dump has
// them at its end, but a user's function that the restore calls earlier, as for an index expression, may need the privileges.
func grantEarly(ctx context.Context, conn *pgx.Conn, entries []object) {
	for i, e := range entries {
		if e.grants() && run(ctx, conn, e.sql) == nil {
			entries[i].lexed = lexed{}
		}
	}
}

// lendPathSQL gives the usual search_path to each user's function that looks up names when it runs, and has no path of its own. returnPathSQL takes it
// back. It knows those functions by the last schema of the path, which does not exist.
const (
	lentMark    = contained + "_path"
	lendPathSQL = `UPDATE pg_proc SET proconfig = proconfig || (SELECT 'search_path=' || concat_ws(',', nullif(reset_val, ''), '` + lentMark + `')
		FROM pg_settings WHERE name = 'search_path')
	WHERE oid >= 16384 AND prosqlbody IS NULL AND prolang IN (SELECT oid FROM pg_language WHERE lanname NOT IN ('c', 'internal'))
		AND pronamespace IS DISTINCT FROM to_regnamespace('mtm') AND NOT EXISTS (SELECT FROM unnest(proconfig) c WHERE starts_with(c, 'search_path='))`
	returnPathSQL = `UPDATE pg_proc SET proconfig = nullif(trim_array(proconfig, 1), '{}') WHERE proconfig[cardinality(proconfig)] ~ '^search_path=.*` + lentMark + `$'`
)

// create runs e, an entry of pg_dump's script. e may call a user's function that fails for lack of a search_path or a privilege. create then retries
// with the default search_path for the functions, after running the GRANTs among the later entries (rest), with that path for the session, and
// finally with the schemas that e names. The session's path comes late because it can change what the names in e mean.
func create(ctx context.Context, conn *pgx.Conn, e object, rest []object) error {
	var lent, pathSet, granted, widened bool
	for {
		sql := e.settings + e.unvalidated()
		if lent && !pathSet { // in one transaction
			sql = strings.Join([]string{lendPathSQL, sql, resetSQL, returnPathSQL}, "\n;")
		}
		err := run(ctx, conn, sql)
		pg, _ := errors.AsType[*pgconn.PgError](err)
		switch {
		case err == nil:
			return run(ctx, conn, resetSQL, containNewSQL)
		case !lent && logrep.NeedsPath(err):
			lent = true
		case !granted && pg != nil && (pg.Code == "42501" || logrep.NeedsPath(err)):
			// A user's function may lack a privilege that the dump grants only later, so run the dump's GRANTs now. A missing USAGE on a schema shows
			// as an unknown name, because search_path skips that schema.
			granted = true
			grantEarly(ctx, conn, rest)
		case !pathSet && logrep.NeedsPath(err):
			pathSet = true
			if err := run(ctx, conn, usualPath); err != nil {
				return err
			}
		case !widened && logrep.NeedsPath(err):
			// A user's function may rely on a search_path that the application sets in each session, and that no dump has. As a last guess, add the
			// schemas that this dump entry names.
			widened = true
			if err := run(ctx, conn, e.ownPath()); err != nil {
				return err
			}
		case logrep.NeedsPath(err):
			return fmt.Errorf("%w; if its functions need a setting, make that a default of the database: ALTER DATABASE ... SET", err)
		default:
			return err
		}
	}
}
