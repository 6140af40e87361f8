package pgmonitor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

// publicationsLook is the last look at the publications beside the home. One without findings counts for recheckEvery.
type publicationsLook struct {
	findings
	databases []schema.Database
	at        time.Time
}

const fedDatabasesSQL = `SELECT ARRAY(SELECT datoid FROM pg_replication_slots JOIN pg_database d ON d.oid = datoid
	WHERE datallowconn AND ` + mtm.UsersSlot + `)`

// lookAtPublications connects only to the databases that have a user's slot. lookAtServer covers the home.
func (mon *Monitor) lookAtPublications(ctx context.Context, home *pgx.Conn) error {
	var fed []uint32
	all, last := slices.Clone(mon.Replicated()), &mon.advisor.ofPublications
	if len(all) > 1 {
		if err := home.QueryRow(ctx, fedDatabasesSQL).Scan(&fed); err != nil {
			return fmt.Errorf("list the databases with slots: %w", err)
		}
	}
	all = slices.DeleteFunc(all, func(d schema.Database) bool { return d.ID == mtm.HomeDatabase || !slices.Contains(fed, d.OID) })
	if len(last.list()) == 0 && slices.Equal(all, last.databases) && time.Since(last.at) < recheckEvery {
		return nil
	}
	var found []string
	for _, d := range all {
		conn, err := mon.cfg.ConnectTo(d.ID)(ctx, pgpool.Check)
		if err != nil {
			return err
		}
		warnings, err := schema.PublicationWarnings(ctx, conn)
		if localpg.CloseNow(conn); err != nil {
			return err
		}
		for _, warning := range warnings {
			found = append(found, fmt.Sprintf("in database %q, %s", d.Name, warning))
		}
	}
	last.databases, last.at = all, time.Now()
	last.note(raise(causePublication, found), mon.cfg.Log)
	return nil
}
