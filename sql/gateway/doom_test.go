package gateway

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
)

func TestDoom(t *testing.T) {
	h := start(t)
	fresh(t, h)
	cause := mtm.Conflict("a transaction of node 2 was first")
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			conn := h.connect(t, mode)
			pid := int32(conn.PgConn().PID())
			require.False(t, h.Doom(pid, Rival{Cause: cause}))
			_, err := conn.Exec(bg, "begin")
			require.NoError(t, err)
			_, err = conn.Exec(bg, "insert into t values (1, 'x')")
			require.NoError(t, err)
			// Idle in its block.
			require.True(t, h.Doom(pid, Rival{Cause: cause}))
			require.Eventually(t, func() bool {
				return h.direct(t, fmt.Sprintf("select count(*) from pg_locks where pid = %d and relation = 't'::regclass", pid)) == 0
			}, time.Minute, time.Millisecond)
			_, err = conn.Exec(bg, "select 1")
			require.Equal(t, "40001", code(err))
			_, err = conn.Exec(bg, "select 1")
			require.Equal(t, "25P02", code(err))
			tag, err := conn.Exec(bg, "commit")
			require.NoError(t, err)
			require.Equal(t, "ROLLBACK", tag.String())
			// Idle, and then it commits: a ROLLBACK without an error would look like a commit.
			for _, sql := range []string{"commit", "rollback to s"} {
				_, err = conn.Exec(bg, "begin")
				require.NoError(t, err)
				_, err = conn.Exec(bg, "savepoint s")
				require.NoError(t, err)
				_, err = conn.Exec(bg, "insert into t values (1, 'x')")
				require.NoError(t, err)
				require.True(t, h.Doom(pid, Rival{Cause: cause}))
				_, err = conn.Exec(bg, sql)
				require.Equal(t, "40001", code(err), sql)
				if conn.PgConn().TxStatus() == 'E' {
					require.NotEqual(t, "commit", sql)
					_, err = conn.Exec(bg, "rollback")
					require.NoError(t, err)
				}
				require.Equal(t, byte('I'), conn.PgConn().TxStatus(), sql)
			}
			// Running a statement in its block.
			_, err = conn.Exec(bg, "begin")
			require.NoError(t, err)
			done := later(conn, "select pg_sleep(100)")
			require.Eventually(t, func() bool {
				return h.direct(t, fmt.Sprintf("select count(*) from pg_stat_activity where pid = %d and wait_event = 'PgSleep'", pid)) == 1
			}, time.Minute, time.Millisecond)
			require.True(t, h.Doom(pid, Rival{Cause: cause}))
			require.Equal(t, "40001", code(<-done))
			_, err = conn.Exec(bg, "rollback")
			require.NoError(t, err)
			require.Equal(t, byte('I'), conn.PgConn().TxStatus())
		})
	}
}

// TestDoomedAtAnyMoment: whatever the signal hits, the gateway's own statements too, the client gets an answer, which is true, and no error but 40001.
func TestDoomedAtAnyMoment(t *testing.T) {
	testsize.Long(t)
	h := start(t)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			fresh(t, h)
			conn := h.connect(t, mode)
			pid := int(conn.PgConn().PID())
			rival := Rival{Cause: mtm.Conflict("a transaction of node 2 was first"), Cancel: func() error { return syscall.Kill(pid, syscall.SIGINT) }}
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			var dooming sync.WaitGroup
			defer dooming.Wait()
			defer cancel()
			dooming.Go(func() {
				for ctx.Err() == nil {
					pause := syscall.NsecToTimespec(rand.Int64N(1000 << rand.IntN(13))) // Go's timers are too coarse
					_ = syscall.Nanosleep(&pause, nil)
					h.Doom(int32(pid), rival)
				}
			})
			committed := 0
			for i, end := 0, time.Now().Add(time.Second); time.Now().Before(end) || committed == 0 || committed == i; i++ {
				_, err := conn.Exec(ctx, "begin")
				require.NoError(t, err, "a driver closes the connection when BEGIN fails")
				_, err = conn.Exec(ctx, "insert into t values ($1, 'x')", i)
				if err == nil {
					_, err = conn.Exec(ctx, "commit")
				}
				if err == nil {
					committed++
					continue
				}
				require.Equal(t, "40001", code(err), "%v", err)
				rows, _ := conn.Query(ctx, "rollback") // Exec would send a Query in every mode
				rows.Close()
				require.NoError(t, rows.Err(), "a driver closes the connection when ROLLBACK fails")
			}
			require.EqualValues(t, committed, h.direct(t, "select count(*) from t"))
			require.Zero(t, h.direct(t, "select count(*) from pg_prepared_xacts"))
		})
	}
}

// admitting runs what is in beforeWrite when the next statement that writes is admitted.
type admitting struct {
	Commits
	beforeWrite chan func()
}

func (a admitting) Admit(ctx context.Context, write bool) error {
	if write && len(a.beforeWrite) > 0 {
		(<-a.beforeWrite)()
	}
	return a.Commits.Admit(ctx, write)
}

// TestDoomedBeforeItsCopy: Doom finds nothing running between two statements of a Query, of which the next is a COPY.
func TestDoomedBeforeItsCopy(t *testing.T) {
	beforeWrite := make(chan func(), 1)
	h := start(t, func(c *Config) { c.Commits = admitting{c.Commits, beforeWrite} })
	fresh(t, h)
	lock := direct(t)
	_, err := lock.Exec(bg, "begin; lock table child")
	require.NoError(t, err)
	r := dialRaw(t, h.addr).login()
	r.send(&pgproto3.Query{String: "begin; insert into t values (1, 'x'); select * from child; copy t from stdin; commit"})
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_locks where relation = 'child'::regclass and not granted") == 1
	}, time.Minute, time.Millisecond)
	pid := h.onlyPID(t)
	beforeWrite <- func() { h.Doom(pid, Rival{Cause: mtm.Conflict("a transaction of node 2 was first")}) }
	_, err = lock.Exec(bg, "rollback")
	require.NoError(t, err)
	r.until("CopyInResponse")
	r.send(&pgproto3.CopyData{Data: []byte("2\tx\n")}, &pgproto3.CopyDone{})
	require.Equal(t, []string{"CommandComplete COPY 1", "ErrorResponse 40001", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
}

// TestDoomedWhileItsCopyStalls: PostgreSQL heeds no cancel request then, so the session ends, also in the middle of a message.
func TestDoomedWhileItsCopyStalls(t *testing.T) {
	h := start(t)
	fresh(t, h)
	cause := mtm.Conflict("a transaction of node 2 was first")
	for _, begin := range []string{"select 1", "begin; insert into t values (1, 'x')"} {
		for _, cut := range []int{0, 3} {
			r := dialRaw(t, h.addr).login()
			r.send(&pgproto3.Query{String: begin})
			r.until("ReadyForQuery")
			r.send(&pgproto3.Query{String: "copy t from stdin"})
			r.until("CopyInResponse")
			data, err := (&pgproto3.CopyData{Data: []byte("2\tx\n")}).Encode(nil)
			require.NoError(t, err)
			_, err = r.Write(data[:len(data)-cut])
			require.NoError(t, err)
			pid := h.onlyPID(t)
			require.Eventually(t, func() bool { // before that it heeds one, also when a whole row is still on its way
				return h.direct(t, fmt.Sprintf("select count(*) from pg_stat_activity join pg_stat_progress_copy using (pid) "+
					"where pid = %d and wait_event = 'ClientRead' and (bytes_processed > 0 or %t)", pid, cut > 0)) == 1
			}, time.Minute, time.Millisecond)
			require.Eventually(t, func() bool {
				h.Doom(pid, Rival{Cause: cause})
				return h.direct(t, fmt.Sprintf("select count(*) from pg_locks where pid = %d", pid)) == 0
			}, time.Minute, 10*time.Millisecond, "%s, %d", begin, cut)
			_, err = r.Write(data[len(data)-cut:])
			require.NoError(t, err)
			require.Equal(t, []string{"ErrorResponse 40001"}, r.until("ErrorResponse"))
			require.Eventually(t, func() bool { return h.Stats().Sessions == 0 }, time.Minute, time.Millisecond)
		}
	}
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
}

// TestDoomedBlockStillParses: who prepares a statement (PQprepare) does not expect a conflict there, and pgbench takes the
// statement for prepared all the same.
func TestDoomedBlockStillParses(t *testing.T) {
	h := start(t)
	fresh(t, h)
	cause := mtm.Conflict("a transaction of node 2 was first")
	conn := h.connect(t, pgx.QueryExecModeExec)
	pg := conn.PgConn()
	pid := int32(pg.PID())
	exec := func(sql string) error {
		_, err := pg.Exec(bg, sql).ReadAll()
		return err
	}
	prepare := func(name, sql string) error {
		_, err := pg.Prepare(bg, name, sql, nil)
		return err
	}
	run := func(name string) error { return pg.ExecPrepared(bg, name, nil, nil, nil).Read().Err }
	require.NoError(t, prepare("commit", "commit"))
	require.NoError(t, prepare("rollback", "rollback"))
	doomed := func() {
		require.NoError(t, exec("begin"))
		require.NoError(t, exec("insert into t values (1, 'x'); create table made_here (i int)"))
		require.True(t, h.Doom(pid, Rival{Cause: cause}))
		require.Eventually(t, func() bool {
			return h.direct(t, fmt.Sprintf("select count(*) from pg_locks where pid = %d and relation = 't'::regclass", pid)) == 0
		}, time.Minute, time.Millisecond)
	}
	t.Run("then it runs", func(t *testing.T) {
		doomed()
		require.NoError(t, prepare("one", "update t set v = 'y'"))
		require.NoError(t, prepare("two", "select 1"))
		require.Equal(t, byte('T'), pg.TxStatus())
		require.Equal(t, "40001", code(run("one")))
		require.Equal(t, byte('E'), pg.TxStatus())
		require.Equal(t, "25P02", code(run("two")))
		require.NoError(t, run("rollback"))
		require.Equal(t, byte('I'), pg.TxStatus())
		require.NoError(t, run("one"))
		require.NoError(t, run("two"))
	})
	t.Run("what the block made", func(t *testing.T) {
		doomed()
		require.Equal(t, "40001", code(prepare("three", "select * from made_here")))
		require.NoError(t, exec("rollback"))
	})
	t.Run("commit", func(t *testing.T) {
		doomed()
		require.Equal(t, "40001", code(run("commit")))
		require.Equal(t, byte('I'), pg.TxStatus())
	})
	t.Run("rollback", func(t *testing.T) {
		doomed()
		require.NoError(t, run("rollback"))
		require.Equal(t, byte('I'), pg.TxStatus())
		doomed()
		require.NoError(t, exec("rollback and chain"))
		require.Equal(t, byte('T'), pg.TxStatus())
		require.NoError(t, run("two"))
		require.NoError(t, exec("rollback; select 1"))
	})
	t.Run("several statements, large parameters, function call", func(t *testing.T) {
		doomed()
		require.Equal(t, "40001", code(exec("select 1; select 2")))
		require.NoError(t, exec("rollback"))
		doomed()
		res := pg.ExecParams(bg, "select $1", [][]byte{make([]byte, 200_000)}, nil, nil, nil).Read()
		require.Equal(t, "40001", code(res.Err))
		require.Equal(t, byte('E'), pg.TxStatus())
		require.NoError(t, exec("rollback"))
		doomed()
		require.Equal(t, "40001", code(exec("select '"+strings.Repeat("x", 5<<20)+"'")))
		require.NoError(t, exec("rollback"))
	})
	t.Run("a Parse that runs is waited for, once", func(t *testing.T) {
		require.NoError(t, exec("begin"))
		done := make(chan error, 1)
		lock := h.connect(t, pgx.QueryExecModeSimpleProtocol)
		_, err := lock.Exec(bg, "begin; lock table t")
		require.NoError(t, err)
		go func() { done <- prepare("four", "select * from t") }()
		waits := fmt.Sprintf("select count(*) from pg_stat_activity where pid = %d and wait_event_type = 'Lock'", pid)
		require.Eventually(t, func() bool { return h.direct(t, waits) == 1 }, time.Minute, time.Millisecond)
		require.True(t, h.Doom(pid, Rival{Cause: cause}))
		require.True(t, h.Doom(pid, Rival{Cause: cause}))
		require.Equal(t, "40001", code(<-done))
		require.NoError(t, exec("rollback"))
		require.NoError(t, exec("begin"))
		go func() { done <- prepare("four", "select * from t") }()
		require.Eventually(t, func() bool { return h.direct(t, waits) == 1 }, time.Minute, time.Millisecond)
		require.True(t, h.Doom(pid, Rival{Cause: cause}))
		_, err = lock.Exec(bg, "rollback")
		require.NoError(t, err)
		require.NoError(t, <-done)
		require.Equal(t, "40001", code(run("four")))
		require.NoError(t, exec("rollback"))
	})
	psql(t, h.port, "drop table if exists made_here")
}

// TestDoomedWhileItIsAskedAbout: a COMMIT that meets a conflict while the gateway asks PostgreSQL what the block did says so.
func TestDoomedWhileItIsAskedAbout(t *testing.T) {
	cause := mtm.Conflict("a transaction of node 2 was first")
	for name, c := range map[string]struct{ catalog, does, end string }{
		"does it write":          {"pg_locks", "do $$ begin execute 'select ' || 1; end $$", "commit"},
		"can it be prepared":     {"pg_trigger", "insert into t select count(*), 'x' from t", "commit"},
		"can it be, and chained": {"pg_trigger", "insert into t select count(*), 'x' from t", "commit and chain"},
	} {
		for _, how := range []string{"simple", "extended"} {
			t.Run(name+", "+how, func(t *testing.T) {
				h := start(t)
				fresh(t, h)
				conn := h.connect(t, pgx.QueryExecModeSimpleProtocol).PgConn()
				pid := int32(conn.PID())
				exec := func(sql string) error {
					if how == "extended" {
						return conn.ExecParams(bg, sql, nil, nil, nil, nil).Read().Err
					}
					_, err := conn.Exec(bg, sql).ReadAll()
					return err
				}
				// Whatever it prepares is prepared before the lock.
				for _, sql := range []string{"create temp table asked ()", "begin", "select 1", c.does, c.end, "begin", c.does} {
					if err := exec(sql); sql != c.end {
						require.NoError(t, err)
					} else if conn.TxStatus() != 'I' {
						require.NoError(t, exec("rollback"))
					}
				}
				waits := fmt.Sprintf("select count(*) from pg_stat_activity where pid = %d and wait_event_type = 'Lock'", pid)
				watch, lock := direct(t), direct(t)
				blocked := func() (n int) {
					require.NoError(t, watch.QueryRow(bg, waits).Scan(&n))
					return n
				}
				require.Zero(t, blocked())
				_, err := lock.Exec(bg, "begin; lock table pg_catalog."+c.catalog)
				require.NoError(t, err)
				done := make(chan error, 1)
				go func() { done <- exec(c.end) }()
				require.Eventually(t, func() bool { return blocked() == 1 }, time.Minute, time.Millisecond)
				require.True(t, h.Doom(pid, Rival{Cause: cause}))
				require.Equal(t, "40001", code(<-done))
				require.Equal(t, byte('I'), conn.TxStatus(), "a COMMIT that fails ends the block")
				_, err = lock.Exec(bg, "rollback")
				require.NoError(t, err)
				require.NoError(t, exec("rollback"))
				require.NoError(t, exec("select 1"))
			})
		}
	}
}

// TestDoomSparesARollbackThatWarns: with the warning PostgreSQL sends the answers so far, while the statement still runs.
func TestDoomSparesARollbackThatWarns(t *testing.T) {
	h := start(t)
	conn := h.connect(t, modes["exec"])
	pid := int(conn.PgConn().PID())
	rival := Rival{Cause: mtm.Conflict("a transaction of node 2 was first"), Cancel: func() error { return syscall.Kill(pid, syscall.SIGINT) }}
	ctx, cancel := context.WithTimeout(bg, time.Second)
	var dooming sync.WaitGroup
	defer dooming.Wait()
	defer cancel()
	dooming.Go(func() {
		for ctx.Err() == nil {
			h.Doom(int32(pid), rival)
		}
	})
	for ctx.Err() == nil {
		rows, _ := conn.Query(bg, "rollback")
		rows.Close()
		require.NoError(t, rows.Err())
	}
}
