package schema

import (
	"context"
	_ "embed"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
)

//go:embed dumps.sql
var dumpsSQL string

// SettingDroppedDatabases is a JSON array of the replicated databases that a restore has dropped, and not yet created again.
const SettingDroppedDatabases Setting = "dropped_databases"

// DroppedDatabases gives the value of SettingDroppedDatabases.
func (s Settings) DroppedDatabases() (names []string) {
	_ = anybytes.Unmarshal([]byte(s[SettingDroppedDatabases]), &names) // none without the setting
	return names
}

// asRestore has schema mtm tell the other nodes what a transaction of mtmd does, as it does for a restore through the gateway. It waits for a
// lock as long as DROP DATABASE waits for sessions.
const asRestore = `SET LOCAL mtm.gateway = on; SET LOCAL row_security = off; SET LOCAL check_function_bodies = off;
	SET LOCAL client_encoding = DEFAULT; SET LOCAL standard_conforming_strings = on; SET LOCAL lock_timeout = '5s'`

// ChangeShared runs one statement about roles or the properties of a database as role, in tx, which must commit on all nodes.
// It must be one that runs no code of users.
func ChangeShared(ctx context.Context, tx pgx.Tx, role, text string) error {
	if err := execAll(ctx, tx, asRestore, "SELECT mtm.note_roles()", "SET SESSION AUTHORIZATION "+pgx.Identifier{role}.Sanitize()); err != nil {
		return err
	}
	if err := tx.Conn().PgConn().ExecParams(ctx, text, nil, nil, nil, nil).Read().Err; err != nil {
		return err
	}
	return execAll(ctx, tx, "RESET SESSION AUTHORIZATION", "SELECT mtm.tell_roles(true)")
}

// EmptyHome makes the home like a database that owner has just created, but for its large objects. tx must commit on all nodes.
func EmptyHome(ctx context.Context, tx pgx.Tx, owner string) error {
	return execAll(ctx, tx, asRestore, "SELECT mtm.drop_contents()", "SELECT mtm.reset_database("+mtm.QuoteLiteral(owner)+")")
}

// UnlinkLargeObjects removes up to 1000 of them in tx, which must commit on all nodes. Each takes a lock.
func UnlinkLargeObjects(ctx context.Context, tx pgx.Tx) error {
	return execAll(ctx, tx, asRestore, "SELECT mtm.exclude_ddl()",
		"SELECT mtm.run_everywhere('SELECT count(lo_unlink(oid)) FROM (SELECT oid FROM pg_largeobject_metadata ORDER BY 1 LIMIT 1000) o')")
}

// HomeIsEmpty reports whether users have no object in the database of conn.
func HomeIsEmpty(ctx context.Context, conn *pgx.Conn) (empty bool, err error) {
	err = conn.QueryRow(ctx, `SELECT NOT EXISTS (SELECT FROM mtm.contents() WHERE objid IS DISTINCT FROM to_regnamespace('public')
		UNION ALL SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = to_regnamespace('public')
		UNION ALL SELECT FROM pg_largeobject_metadata)`).Scan(&empty)
	return empty, err
}
