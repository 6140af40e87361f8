package gateway

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// lagging is a node that catches up, or fails to, when the test says.
type lagging struct {
	lags    atomic.Bool
	active  atomic.Int64
	waiting chan chan error
}

func (l *lagging) Enter() bool { return l.active.Add(1) > 0 && l.lags.Load() }
func (l *lagging) Leave()      { l.active.Add(-1) }

func (l *lagging) CatchUp(ctx context.Context) error {
	end := make(chan error)
	l.waiting <- end
	select {
	case err := <-end:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestReadersWaitForANodeThatLags(t *testing.T) {
	node := &lagging{waiting: make(chan chan error, 1)}
	h := start(t, func(c *Config) { c.Readers = node })
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	exec := mustExec(t, conn)
	node.lags.Store(true)
	exec("begin")
	exec("rollback")
	require.Empty(t, node.waiting, "these take no snapshot")

	done := later(conn, "insert into t values (1, 'x')")
	<-node.waiting
	require.NoError(t, conn.PgConn().CancelRequest(bg))
	require.Equal(t, mtm.CodeQueryCanceled, code(<-done))
	done = later(conn, "insert into t values (1, 'x')")
	close(<-node.waiting)
	require.NoError(t, <-done)

	refused := func(status byte, do func() error) {
		node.lags.Store(true)
		go func() { <-node.waiting <- mtm.NotOnline(mtm.StatusIsolated, "") }()
		require.Equal(t, mtm.CodeCannotConnect, code(do()))
		require.Equal(t, status, conn.PgConn().TxStatus())
		node.lags.Store(false)
	}
	exec("begin isolation level repeatable read")
	refused('E', func() error { // it would take the block's snapshot
		_, err := conn.PgConn().Prepare(bg, "", "select * from t", nil)
		return err
	})
	exec("rollback; begin; insert into t values (2, 'x')")
	refused('I', func() error { return execIn(conn)("commit") })
	refused('I', func() error {
		return conn.PgConn().ExecParams(bg, "insert into t values (3, $1)", [][]byte{[]byte(strings.Repeat("x", 1<<20))}, nil, nil, nil).Read().Err
	})
	exec("begin; insert into t values (2, 'x')")
	refused('I', func() error { return conn.PgConn().ExecParams(bg, "commit", nil, nil, nil, nil).Read().Err })
	refused('E', func() error { // or what follows in a pipeline would commit alone
		var batch pgconn.Batch
		batch.ExecParams("begin", nil, nil, nil, nil)
		batch.ExecParams("insert into t values (4, 'x')", nil, nil, nil, nil)
		return conn.PgConn().ExecBatch(bg, &batch).Close()
	})
	exec("rollback; prepare every as select * from t; begin")
	refused('E', func() error {
		front := conn.PgConn().Frontend()
		front.SendDescribe(&pgproto3.Describe{ObjectType: 'S', Name: "every"})
		require.NoError(t, front.Flush())
		return conn.PgConn().ExecBatch(bg, &pgconn.Batch{}).Close()
	})
	exec("rollback; select * from t")
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
	require.Eventually(t, func() bool { return node.active.Load() == 0 }, time.Minute, time.Millisecond, "an idle session is no reader")
}

func TestLargeTransactionsArePaced(t *testing.T) {
	var pacers, told atomic.Int64
	h := start(t, func(c *Config) {
		c.Pacer = func(func() bool) Pacer {
			pacers.Add(1)
			return func(bytes int) { told.Add(int64(bytes)) }
		}
	})
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	exec := mustExec(t, conn)
	exec("create temp table paced (i int)")
	for range 3 {
		exec("begin; insert into paced select generate_series(1, 400); select generate_series(1, 9000); rollback")
	}
	require.Zero(t, pacers.Load(), "reads, and small transactions")

	exec("begin; insert into paced select generate_series(1, 1000); delete from paced; rollback")
	require.EqualValues(t, 2000*bytesPerRow, told.Swap(0))
	require.EqualValues(t, 1, pacers.Load())

	data := strings.Repeat("1234567\n", 1<<17)
	_, err := conn.PgConn().CopyFrom(bg, strings.NewReader(data), "copy paced from stdin")
	require.NoError(t, err)
	require.InEpsilon(t, len(data)*bytesPerCopied, told.Load(), 0.2)
}
