package pgmonitor

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
	"mtm/sql/statement"
)

// streamsSQL lists the users' slots that stream. PostgreSQL shows a plugin's options only in the walsender's command.
const streamsSQL = `SELECT slot_name::text, database::text, (SELECT coalesce(max(query), '') FROM pg_stat_get_activity(active_pid) WHERE backend_type = 'walsender')
	FROM pg_replication_slots WHERE active AND ` + mtm.UsersSlot + ` ORDER BY 1`

// originFilters warns of consumers that leave out changes with an origin: mtm commits under one, also on the node of the client.
func (mon *Monitor) originFilters(ctx context.Context, conn *pgx.Conn) (warnings []string, err error) {
	err = pgpool.ReadForeign(ctx, conn, func(bool) (err error) {
		warnings, err = mon.readOriginFilters(ctx, conn)
		return err
	})
	return warnings, err
}

func (mon *Monitor) readOriginFilters(ctx context.Context, conn *pgx.Conn) (warnings []string, err error) {
	rows, err := conn.Query(ctx, streamsSQL)
	if err != nil {
		return nil, fmt.Errorf("read the options of slots: %w", err)
	}
	var slot, database, command string
	_, err = pgx.ForEachRow(rows, []any{&slot, &database, &command}, func() error {
		if statement.FiltersOrigins(command) && slices.ContainsFunc(mon.Replicated(), func(d schema.Database) bool { return d.Name == database }) {
			warnings = append(warnings, fmt.Sprintf("the consumer of slot %q misses the cluster's commits, because it leaves out changes with a replication origin. "+
				"Remove its option origin = none or only-local, and copy its tables again.", slot))
		}
		return nil
	})
	return warnings, err
}
