package pgmonitor

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/pgpool"
)

// PostgreSQL lets a superuser pass a database's CONNECTION LIMIT, but counts that session against it. So mtmd's sessions take the places of clients.

// usualSessions is how many sessions mtmd may have in the main database under ordinary load: its own, and 16 apply workers.
const usualSessions = pgpool.Size + 16

// limitsSQL lists the databases whose limit mtmd's sessions $1 have helped to reach, or of which they take more than half. The main database must
// also have room for $2 of them. A limit of 0 admits no client on one server either.
const limitsSQL = `SELECT quote_ident(datname), datconnlimit FROM pg_database d,
		LATERAL (SELECT count(*) FILTER (WHERE pid = ANY ($1::int4[])), count(*) FROM pg_stat_activity
			WHERE datid = d.oid AND backend_type IN ('client backend', 'walsender')) s (own, total)
	WHERE datconnlimit > 0 AND datname = ANY ($3::name[])
		AND (own > 0 AND total >= datconnlimit OR 2 * own > datconnlimit OR datname = current_database() AND datconnlimit <= $2)
	ORDER BY 1`

func (mon *Monitor) lookAtLimits(ctx context.Context, conn *pgx.Conn) error {
	var databases, found []string
	for _, d := range mon.Replicated() {
		databases = append(databases, d.Name)
	}
	var name string
	var limit int
	rows, _ := conn.Query(ctx, limitsSQL, pgpool.OwnProcesses(), usualSessions, databases) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&name, &limit}, func() error {
		found = append(found, fmt.Sprintf("mtmd's own sessions use up the connection limit of database %s, which is %d. "+
			"Limit the clients' roles instead, and run: ALTER DATABASE %[1]s CONNECTION LIMIT -1;", name, limit))
		return nil
	})
	if err == nil {
		mon.advisor.ofLimits.note(raise(causeConnectionLimit, found), mon.cfg.Log)
	}
	return err
}
