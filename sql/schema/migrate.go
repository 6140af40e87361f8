package schema

import (
	"context"
	"embed"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// A migration leads from the version before it to its own. An upgrade runs the first scripts of all migrations that are due, then
// functionsSQL, and then their second scripts. It makes no version in between, so a script must also work where an object that it drops
// has never existed.
type migration struct {
	to     int
	before string // a file in migrations, if any. It changes tables, and drops the routines that are gone or have other columns.
	after  string // likewise. It mends stored rows, and may call the routines of the present.
}

// migrations ends with SchemaVersion. One without scripts only keeps out an older mtmd, which would not maintain what functionsSQL adds.
var migrations = []migration{
	{to: 2, before: "2.sql"},
	{to: 3, before: "3.sql"},
	{to: 4}, // event triggers
	{to: 5}, // mtm.cluster_settings
	{to: 6}, // runners
	{to: 7, before: "7.sql"},
	{to: 8, before: "8.sql", after: "8_after.sql"},
	{to: 9, before: "9.sql", after: "9_after.sql"},
}

//go:embed migrations
var migrationFiles embed.FS

func (m migration) run(ctx context.Context, tx pgx.Tx, file string) error {
	if file == "" {
		return nil
	}
	script, err := migrationFiles.ReadFile("migrations/" + file)
	if err == nil {
		err = execAll(ctx, tx, string(script))
	}
	if err != nil {
		return fmt.Errorf("upgrade the schema mtm from version %d: %w", m.to-1, err)
	}
	return nil
}

// migrate leads from a version to the present. From SchemaVersion, it only replaces the functions.
func migrate(ctx context.Context, tx pgx.Tx, from int) error {
	const quietly = `SET LOCAL lock_timeout = '5s'; SET LOCAL session_replication_role = replica;
		SELECT set_config(name, 'off', true) FROM pg_settings WHERE name = 'event_triggers'` // from 17 on: a user's may be ENABLE ALWAYS
	// mtm's own ALWAYS triggers would fire between the scripts, and call functions of which only some are new yet.
	const switches = `SELECT coalesce(string_agg(format('ALTER EVENT TRIGGER %I DISABLE;', evtname), ''), ''),
			coalesce(string_agg(format('ALTER EVENT TRIGGER %I ENABLE ALWAYS;', evtname), ''), '')
		FROM pg_event_trigger WHERE evtname ~ '^[!~]mtm_' AND evtenabled = 'A'`
	var suspend, resume string
	if err := tx.QueryRow(ctx, switches).Scan(&suspend, &resume); err != nil {
		return err
	}
	if err := execAll(ctx, tx, quietly, workForMtm, suspend); err != nil {
		return err
	}
	due := slices.DeleteFunc(slices.Clone(migrations), func(m migration) bool { return m.to <= from })
	for _, m := range due {
		if err := m.run(ctx, tx, m.before); err != nil {
			return err
		}
	}
	if err := execAll(ctx, tx, functionsSQL...); err != nil {
		return err
	}
	for _, m := range due {
		if err := m.run(ctx, tx, m.after); err != nil {
			return err
		}
	}
	if err := execAll(ctx, tx, resume); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, `UPDATE mtm.version SET version = $1, functions = $2`, SchemaVersion, functionsDigest())
	return err
}
