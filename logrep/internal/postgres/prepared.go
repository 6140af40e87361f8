package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/await"
)

// These are the application_name values of mtm's own PostgreSQL sessions.
var (
	AppApply   = pgpool.Apply.App
	AppRows    = pgpool.Rows.App
	AppFinish  = pgpool.Finish.App
	AppRecover = pgpool.Recover.App
	AppRepair  = pgpool.Repair.App
)

func ListPrepared(ctx context.Context, conn *pgconn.PgConn) ([]mtm.GID, error) {
	rows, err := Query(ctx, conn, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() ORDER BY prepared")
	if err != nil {
		return nil, fmt.Errorf("list prepared transactions: %w", err)
	}
	var found []mtm.GID
	for _, row := range rows {
		if gid, ours := mtm.ParseGID(string(row[0])); ours {
			found = append(found, gid)
		}
	}
	return found, nil
}

// EndTimeout is how long EndSessions waits for terminated sessions to exit.
const EndTimeout = 30 * time.Second

// EndSessions terminates the other sessions of conn's database and user that match cond, a condition on pg_stat_activity with args as parameters. It
// waits up to EndTimeout until they have exited.
func EndSessions(ctx context.Context, conn *pgconn.PgConn, cond string, args ...string) error {
	return EndSessionsAnywhere(ctx, conn, "datname = current_database() AND "+cond, args...)
}

// EndSessionsAnywhere is like EndSessions, but covers all databases.
func EndSessionsAnywhere(ctx context.Context, conn *pgconn.PgConn, cond string, args ...string) error {
	deadline := time.Now().Add(EndTimeout)
	for n := 1; ; n++ {
		rows, err := Query(ctx, conn, "SELECT pid, application_name, pg_terminate_backend(pid) FROM pg_stat_activity "+
			"WHERE usename = session_user AND pid <> pg_backend_pid() AND "+cond, args...)
		if err != nil {
			return fmt.Errorf("terminate old sessions: %w", err)
		}
		if len(rows) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("PostgreSQL process %s (%s) has not ended %v after it was terminated: if it is frozen, resume it (SIGCONT) or restart PostgreSQL",
				rows[0][0], rows[0][1], EndTimeout)
		}
		if err := await.Backoff(ctx, min(n, 3)); err != nil {
			return err
		}
	}
}

// IsPrepared reports whether gid is a prepared transaction in conn's database.
func IsPrepared(ctx context.Context, conn *pgconn.PgConn, gid mtm.GID) (bool, error) {
	rows, err := Query(ctx, conn,
		"SELECT 1 FROM pg_prepared_xacts WHERE gid = $1 AND database = current_database()", gid.String())
	return len(rows) == 1, err
}
