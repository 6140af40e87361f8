package gateway

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
)

// losesTo names winner in each conflict.
type losesTo struct {
	Commits
	winner mtm.Winner
}

func (l losesTo) Wait(ctx context.Context, gid mtm.GID) *mtm.Error {
	e := l.Commits.Wait(ctx, gid)
	if e != nil && e.Code == mtm.CodeSerialization {
		return mtm.LostTo(2, l.winner, "holds a table lock")
	}
	return e
}

func TestAStatementWaitsForItsWinner(t *testing.T) {
	testsize.Long(t)
	winner := mtm.Winner{LockOwner: mtm.LockOwner{Node: 2, PID: 7}}
	ends := make(chan error, 100)
	h := start(t, func(c *Config) {
		c.RetryAutocommit, c.Commits = 1, losesTo{c.Commits, winner}
		c.AwaitWinner = func(ctx context.Context, _ mtm.Winner) error {
			select {
			case err := <-ends:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	})
	fresh(t, h)
	for name, mode := range modes {
		t.Run(name, func(t *testing.T) {
			conn := h.connect(t, mode)
			pid := int32(conn.PgConn().PID())
			run := func(sql string) { t.Helper(); require.NoError(t, <-later(conn, sql)) }
			write := func() <-chan error {
				done := make(chan error, 1)
				go func() {
					_, err := conn.Exec(bg, "insert into t select coalesce(max(id), 0) + 1, $1 from t", "x")
					done <- err
				}()
				return done
			}
			waiting := func() <-chan error {
				h.fake.lose(1)
				done := write()
				require.Eventually(t, func() bool { return h.RetryWaits()[pid] == winner }, time.Minute, time.Millisecond)
				return done
			}

			h.fake.lose(3)
			for range 3 {
				ends <- nil
			}
			require.NoError(t, <-write()) // more often than RetryAutocommit
			require.Empty(t, ends)

			h.fake.lose(2)
			ends <- errors.New("the node does not answer")
			require.Equal(t, "40001", code(<-write()), "without the winner's end, it counts")

			done := waiting()
			require.NoError(t, conn.PgConn().CancelRequest(bg))
			require.Equal(t, "57014", code(<-done))

			done = waiting()
			cancel := fmt.Sprintf("select count(pg_cancel_backend(pid)) from pg_stat_activity where pid = %d and wait_event = 'advisory'", pid)
			require.Eventually(t, func() bool { return h.direct(t, cancel) == 1 }, time.Minute, time.Millisecond)
			require.Equal(t, "57014", code(<-done))

			done = waiting()
			h.fake.setRefuse(&mtm.Error{Code: mtm.CodeCannotConnect, Msg: "node is recovering"})
			require.Equal(t, mtm.CodeCannotConnect, code(<-done))
			h.fake.setRefuse(nil)

			done = waiting()
			require.True(t, h.EndRetryWait(pid, &mtm.Error{Code: "40P01", Msg: "deadlock detected"}))
			require.Equal(t, "40P01", code(<-done))
			require.False(t, h.EndRetryWait(pid, nil))

			for setting, want := range map[string]string{"lock_timeout": "55P03", "statement_timeout": "57014"} {
				run("set " + setting + " = 300")
				h.fake.lose(1)
				require.Equal(t, want, code(<-write()))
				run("reset " + setting)
			}
			require.Empty(t, h.RetryWaits())
		})
	}
}

func TestAgesOfLongWork(t *testing.T) {
	h := start(t)
	fresh(t, h)
	conn := h.connect(t, modes["simple"])
	commit := func(sql string) (age, middle uint64) {
		require.NoError(t, <-later(conn, "begin"))
		middle = now()
		for _, sql := range []string{sql, "insert into t select coalesce(max(id), 0) + 1, 'x' from t", "commit"} {
			require.NoError(t, <-later(conn, sql))
		}
		h.fake.mu.Lock()
		defer h.fake.mu.Unlock()
		return h.fake.ages[len(h.fake.ages)-1], middle
	}
	began := now()
	age, middle := commit("select pg_sleep(1)")
	require.True(t, began <= age && age <= middle, "a long transaction is as old as its start")
	for _, sql := range []string{"lock table t", "truncate t cascade", "comment on table t is 'x'"} {
		age, middle = commit(sql)
		require.Less(t, age, began, sql)
		require.True(t, began <= mtm.StartOf(age, now()) && mtm.StartOf(age, now()) <= middle, sql)
	}
}
