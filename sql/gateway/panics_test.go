package gateway

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/session"
)

// bug panics at its next use after it was set.
type bug struct{ atomic.Bool }

func (b *bug) use() {
	if b.Swap(false) {
		panic("a bug")
	}
}

func TestPanicEndsOnlyItsSession(t *testing.T) {
	var atInput, atToken, atLogin bug
	h := start(t, func(c *Config) {
		c.ClusterLocks = func() bool { atInput.use(); return false }
		c.Token = func() string { atToken.use(); return mtm.TokenPrefix }
		c.Defaults = func() api.ClusterDefaults { atLogin.use(); return api.ClusterDefaults{} }
	})
	fresh(t, h)
	bystander := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	// requireEnded checks that the session's transaction and permit are gone, and whether its row was committed.
	requireEnded := func(t *testing.T, committed bool) {
		t.Helper()
		require.Equal(t, int32(bystander.PgConn().PID()), h.onlyPID(t))
		require.Zero(t, h.fake.permits.Load())
		tag, err := bystander.Exec(bg, "insert into t values (1, 'b') on conflict do nothing")
		require.NoError(t, err)
		require.Equal(t, committed, tag.RowsAffected() == 0)
		_, err = bystander.Exec(bg, "delete from t")
		require.NoError(t, err)
	}
	const write = "begin; insert into t values (1, 'a')"
	begin := func(t *testing.T) *raw {
		r := dialRaw(t, h.addr).login()
		r.send(&pgproto3.Query{String: write})
		r.until("ReadyForQuery")
		return r
	}

	t.Run("at a login", func(t *testing.T) {
		atLogin.Store(true)
		_, err := pgx.Connect(bg, h.url("postgres"))
		require.Error(t, err)
		requireEnded(t, false)
	})
	t.Run("while a statement runs", func(t *testing.T) {
		r := begin(t)
		r.send(&pgproto3.Query{String: "select pg_sleep(600)"})
		require.Eventually(t, func() bool {
			n, err := h.fake.pool.number(bg, "select count(*) from pg_stat_activity where wait_event = 'PgSleep'")
			return err == nil && n > 0
		}, time.Minute, time.Millisecond)
		atInput.Store(true)
		r.send(sync_)
		require.Equal(t, []string{"ErrorResponse XX000"}, r.until("ErrorResponse XX000"))
		requireEnded(t, false)
	})
	t.Run("with a permit", func(t *testing.T) {
		r := begin(t)
		h.fake.mu.Lock()
		h.fake.onPermit = func(context.Context) error { atToken.Store(true); return nil }
		h.fake.mu.Unlock()
		r.send(&pgproto3.Query{String: "notify c; commit"})
		r.until("ErrorResponse XX000")
		h.fake.mu.Lock()
		h.fake.onPermit = nil
		h.fake.mu.Unlock()
		requireEnded(t, false)
		h.fake.mu.Lock()
		defer h.fake.mu.Unlock()
		require.Equal(t, 1, h.fake.unknown, "PREPARE TRANSACTION may have been sent")
	})
	t.Run("while its commit waits", func(t *testing.T) {
		r, hold, waits := begin(t), make(chan struct{}), make(chan mtm.GID, 8)
		h.fake.mu.Lock()
		h.fake.hold, h.fake.waits = hold, waits
		h.fake.mu.Unlock()
		r.send(&pgproto3.Query{String: "commit"})
		gid := <-waits
		atInput.Store(true)
		r.send(sync_)
		require.Equal(t, []string{"ErrorResponse 08007"}, r.until("ErrorResponse 08007"))
		var committing []mtm.GID
		for _, o := range h.all() {
			if is, gid := (lockOwner{o.driver}).Committing(); is {
				committing = append(committing, gid)
			}
		}
		require.Equal(t, []mtm.GID{gid}, committing, "its locks wait for the outcome")
		close(hold)
		requireEnded(t, true)
	})
}

func TestPanicInTheCommitProtocolIsNotContained(t *testing.T) {
	for name, step := range map[string]func(*driver){
		"in a call": func(d *driver) { d.call(session.Permit{}) }, // the driver lacks a Commits
		"while a transaction is held open": func(d *driver) {
			d.commit.begin(session.Held{})
			d.guarded(func() { panic("a bug") })
		},
	} {
		d := &driver{srv: &Server{guard: contain.New(slog.New(slog.DiscardHandler))}, db: &served{}}
		d.mu.Lock()
		require.Panics(t, func() { d.guarded(func() { step(d) }) }, name)
		require.False(t, d.wrecked, name)
	}
}
