package logrep

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
)

// Application names of our sessions in PostgreSQL.
const (
	appApply   = "mtm_apply"
	appFinish  = "mtm_finish"
	appMonitor = "mtm_monitor"
	appRecover = "mtm_recover"
)

// Estate is what an earlier life of the node's daemon left in PostgreSQL.
type Estate struct {
	Recovered uint64    // the highest At of Recoverer.Apply that is committed; 0: there never was one
	Prepared  []mtm.GID // under gids of mtm, of all origins, oldest first
	SlotMade  bool      // the slot of Capture was missing
	SlotError error     // and could not be made
}

// Inherit finds that out. It first ends the sessions that an earlier process left behind, and waits for them: one of them could still be
// preparing or committing something. It ends, too, what users prepared and an earlier process has not ended, or never announced. So call it
// before Applier, Finisher and Recoverer run, with their Catalog. Sessions of a gateway are not its business.
func Inherit(ctx context.Context, cfg Config) (e Estate, err error) {
	cfg = cfg.withDefaults()
	conn, err := cfg.connect(ctx, appMonitor, nil)
	if err != nil {
		return e, err
	}
	defer closeConn(conn)
	if err := endSessions(ctx, conn, "application_name IN ($1, $2, $3)", appRecover, appApply, appFinish); err != nil {
		return e, err
	}
	// The origin is taken for a moment, so that it has its place in PostgreSQL's memory before the workers take theirs.
	if err := setOrigin(ctx, conn, cfg.RecoverOrigin); err != nil {
		return e, err
	}
	if _, err := query(ctx, conn, "SELECT pg_replication_origin_session_reset()"); err != nil {
		return e, err
	}
	if e.Recovered, err = position(ctx, conn); err != nil {
		return e, err
	}
	e.SlotMade, e.SlotError = cfg.ensureSlot(ctx, conn)
	if err := startUser(ctx, conn, cfg.Catalog); err != nil {
		return e, err
	}
	e.Prepared, err = listPrepared(ctx, conn)
	return e, err
}

func listPrepared(ctx context.Context, conn *pgconn.PgConn) ([]mtm.GID, error) {
	rows, err := query(ctx, conn, "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() ORDER BY prepared")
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

// endTimeout is how long a terminated session may take to end.
const endTimeout = 30 * time.Second

// endSessions terminates the sessions of this database that cond (with args from $1) selects, and waits until
// they are gone, for endTimeout at most.
func endSessions(ctx context.Context, conn *pgconn.PgConn, cond string, args ...string) error {
	deadline := time.Now().Add(endTimeout)
	for n := 1; ; n++ {
		rows, err := query(ctx, conn, "SELECT pid, application_name, pg_terminate_backend(pid) FROM pg_stat_activity "+
			"WHERE datname = current_database() AND pid <> pg_backend_pid() AND "+cond, args...)
		if err != nil {
			return fmt.Errorf("end old sessions: %w", err)
		}
		if len(rows) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("PostgreSQL process %s (%s) has not ended %v after it was terminated: if it is frozen, resume it (SIGCONT) or restart PostgreSQL",
				rows[0][0], rows[0][1], endTimeout)
		}
		if err := backoff(ctx, min(n, 3)); err != nil {
			return err
		}
	}
}

// isPrepared reports whether PostgreSQL holds gid.
func isPrepared(ctx context.Context, conn *pgconn.PgConn, gid mtm.GID) (bool, error) {
	rows, err := query(ctx, conn,
		"SELECT 1 FROM pg_prepared_xacts WHERE gid = $1 AND database = current_database()", gid.String())
	return len(rows) == 1, err
}
