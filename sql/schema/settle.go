package schema

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
)

// Ending is how a prepared transaction is ended when there is no cluster to decide it.
type Ending string

// The values of Ending.
const (
	EndCommit    Ending = "commit"
	EndRollback  Ending = "rollback"
	EndUndecided Ending = "undecided" // a user prepared it, and has not ordered its end
)

// PreparedTransaction is a transaction that PostgreSQL holds prepared under a name of mtm.
type PreparedTransaction struct {
	GID      string    `json:"gid"`
	Name     string    `json:"name,omitempty"` // as a user gave it in PREPARE TRANSACTION
	Owner    string    `json:"owner"`
	Prepared time.Time `json:"prepared"`
	Tables   []string  `json:"tables"` // that it writes to or alters; at most ten
	Ending   Ending    `json:"ending"`

	Database string `json:"database,omitempty" db:"-"` // if it is not that of its Inventory
}

// readPrepared lists them, oldest first. An ordinary commit that is still prepared had not happened on this server, whatever became of it later or
// elsewhere: a restore to just before a DROP TABLE holds that DROP prepared. So it is rolled back. A user's own PREPARE TRANSACTION follows its row
// in mtm.prepared; without one its client was never told that it is prepared.
func readPrepared(ctx context.Context, conn *pgx.Conn, installed bool) ([]PreparedTransaction, error) {
	announced := `mtm.prepared`
	if !installed { // the rows are lost, so nothing is known of users' transactions
		announced = `(SELECT gid AS name, gid, NULL::boolean AS commits FROM pg_prepared_xacts WHERE gid LIKE '%-user')`
	}
	rows, _ := conn.Query(ctx, `WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE pid IS NULL)
		SELECT x.gid, coalesce(p.name, ''), coalesce(x.owner::text, ''), x.prepared,
			ARRAY(SELECT DISTINCT c.oid::regclass::text FROM locks own JOIN locks l USING (virtualtransaction) JOIN pg_class c ON c.oid = l.relation
				WHERE own.transactionid = x.transaction AND l.mode NOT IN ('AccessShareLock', 'RowShareLock') AND c.relkind IN ('r', 'p', 'm')
					AND c.oid >= 16384 AND c.relnamespace::regnamespace::text <> 'mtm' ORDER BY 1 LIMIT 10),
			CASE WHEN p.commits THEN 'commit' WHEN p.gid IS NULL OR NOT p.commits THEN 'rollback' ELSE 'undecided' END
		FROM pg_prepared_xacts x LEFT JOIN `+announced+` p ON p.gid = x.gid
		WHERE x.gid LIKE 'mtm-%' AND x.database = current_database() ORDER BY x.prepared, x.gid`)
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[PreparedTransaction])
	if err != nil {
		return nil, fmt.Errorf("list prepared transactions: %w", err)
	}
	return all, nil
}

// Decisions name the transactions that users prepared, as they did, by what is to become of them.
type Decisions struct {
	Commit   []string
	Rollback []string
}

// Of is how p ends. An order that the cluster has committed counts over d.
func (d Decisions) Of(p PreparedTransaction) Ending {
	switch {
	case p.Ending != EndUndecided:
		return p.Ending
	case slices.Contains(d.Commit, p.Name):
		return EndCommit
	case slices.Contains(d.Rollback, p.Name):
		return EndRollback
	}
	return EndUndecided
}

// Settle ends all prepared transactions of mtm in a database that has left its cluster for good. It ends none while mtmd runs (55006), or
// while one is undecided (55000). conn is as for Inspect.
func Settle(ctx context.Context, conn *pgx.Conn, d Decisions) error {
	inv, err := Inspect(ctx, conn)
	if err != nil {
		return err
	}
	if inv.Running {
		return &mtm.Error{Code: "55006", Msg: "mtmd is running on this database", Hint: "Stop mtmd first."}
	}
	for _, p := range inv.Prepared {
		if d.Of(p) == EndUndecided {
			return &mtm.Error{Code: "55000", Msg: fmt.Sprintf("a user has prepared transaction %q, and not ended it", p.Name),
				Hint: "Name it in --commit or --rollback."}
		}
	}
	for _, p := range inv.Prepared {
		verb := "ROLLBACK PREPARED "
		if d.Of(p) == EndCommit {
			verb = "COMMIT PREPARED "
		}
		if _, err := conn.Exec(ctx, verb+mtm.QuoteLiteral(p.GID)); err != nil {
			return fmt.Errorf("%s%s: %w", verb, p.GID, err)
		}
	}
	return nil
}
