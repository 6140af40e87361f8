package initcopy

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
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
		if e.grants() && run(ctx, conn, e.Source) == nil {
			entries[i].lexed = lexed{}
		}
	}
}

// HoldEventTriggers makes SchemaOf disable each event trigger that it creates, until release is called. One that fires in every session would
// write rows that the donor lacks, or refuse the rest of the copy.
func (t *Target) HoldEventTriggers() (release func(context.Context) error) {
	held := new([]string)
	t.held = held
	return func(ctx context.Context) error {
		t.held = nil
		return t.inside(ctx, func(conn *pgx.Conn) error { return run(ctx, conn, *held...) })
	}
}

func (t *Target) hold(ctx context.Context, conn *pgx.Conn, e object) error {
	if t.held == nil || !e.has(0, "CREATE", "EVENT", "TRIGGER") {
		return nil
	}
	enable, err := names(ctx, conn, `UPDATE pg_event_trigger e SET evtenabled = 'D' FROM pg_event_trigger was WHERE e.oid = was.oid AND e.evtname = `+
		mtm.QuoteLiteral(e.name(3))+` RETURNING format('UPDATE pg_event_trigger SET evtenabled = %L WHERE oid = %s', was.evtenabled, e.oid)`)
	*t.held = append(*t.held, enable...)
	return err
}
