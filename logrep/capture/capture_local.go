package capture

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/wal"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// mtm.local_tables lists the tables that are not replicated (sql/schema's local.sql). PostgreSQL describes a table (relation message)
// before its first change in a stream, and again before the first after the table was listed: capture then looks. That is
// exact. Who lists a table locks it against writers until its commit, and marks it as altered. So a change that follows was made by who
// could see the list, and one that came before was captured, or it could not have ended.
const (
	localList     = "mtm.local_tables"
	localListed   = "SELECT 1 WHERE pg_catalog.to_regclass('" + localList + "') IS NOT NULL"
	localTableSQL = "SELECT 1 FROM " + localList + " WHERE relid = $1::pg_catalog.oid"
	noLocalSQL    = "SELECT 1 WHERE $1::pg_catalog.oid IS NULL"
	localTable    = "mtm_local_table" // the prepared statement
)

// openLists connects to where the list is looked up, and the log is read: the replication connection is busy.
func (c *Capture) openLists(ctx context.Context) error {
	if c.lists != nil && !c.lists.IsClosed() {
		return nil // that of the slot before
	}
	conn, err := c.cfg.Connect(ctx, pgpool.CaptureLists, map[string]string{"lock_timeout": postgres.Milliseconds(c.limits.lock), "plan_cache_mode": "force_generic_plan"})
	if err != nil {
		return err
	}
	if err := prepareLists(ctx, conn); err != nil {
		postgres.CloseConn(conn)
		return err
	}
	c.lists = conn
	return nil
}

func prepareLists(ctx context.Context, conn *pgconn.PgConn) error {
	rows, err := postgres.Query(ctx, conn, localListed)
	if err != nil {
		return err
	}
	sql := localTableSQL
	if len(rows) == 0 {
		sql = noLocalSQL
	}
	if _, err := conn.Prepare(ctx, localTable, sql, nil); err != nil {
		return err
	}
	return wal.Prepare(ctx, conn)
}

func (c *Capture) closeLists() {
	if c.lists != nil {
		postgres.CloseConn(c.lists)
		c.lists = nil
	}
}

// isLocal asks whether a table is local now.
func isLocal(ctx context.Context, lists *pgconn.PgConn, id uint32) (bool, error) {
	res := lists.ExecPrepared(ctx, localTable, [][]byte{strconv.AppendUint(nil, uint64(id), 10)}, nil, nil).Read()
	if res.Err != nil {
		return false, fmt.Errorf("%s: %w", localList, res.Err)
	}
	return len(res.Rows) > 0, nil
}

// isOwn reports whether the table belongs to mtm itself: those are never replicated.
func isOwn(name string) bool { return strings.HasPrefix(name, "mtm.") }

// becomesLocal tells the other nodes of a table that was listed. Clients cannot list what is not theirs.
func (t *capturedTxn) becomesLocal(subxid uint32, row pgoutput.Tuple) error {
	if len(row) != 1 || row[0].Kind != pgoutput.Text {
		return fmt.Errorf("row of %s: %w", localList, pgoutput.ErrMalformed)
	}
	if err := t.sendDDL(); err != nil {
		return err
	}
	t.defines(0)
	t.changes[subxid]++
	t.late = t.late || t.told
	if t.table == "" {
		t.table = localList
	}
	if t.out == nil {
		return nil
	}
	m := &pgoutput.Logical{Transactional: true, Prefix: payload.PrefixLocal, Content: row[0].Data}
	return t.out.Frame(subxid, 'M', pgoutput.Append(nil, m, false, 0)[1:])
}
