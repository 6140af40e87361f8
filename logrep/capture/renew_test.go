package capture

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/logrep/applymissed"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/slots"
)

func (p *pair) slots() string {
	rows := p.A.Rows(fmt.Sprintf("SELECT slot_name FROM pg_replication_slots WHERE slot_name LIKE '%s%%' ORDER BY 1", p.A.Cfg.Slot))
	return strings.Join(rows, "")
}

func TestASlotThatIsFarBehindIsReplaced(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	first, second := "|"+p.A.Cfg.Slot, "|"+p.A.Cfg.Slot+"_2"
	p.Commit("INSERT INTO t VALUES (1, 'a')")
	p.capture.renewLag = 1 << 30
	found, err := p.capture.Renew(t.Context())
	require.NoError(t, err)
	require.Empty(t, found)
	require.Equal(t, first, p.slots(), "it is near enough")

	// From here on every slot is too far behind.
	p.capture.renewLag = -1
	for i, want := range []string{second, first} {
		found, err = p.capture.Renew(t.Context())
		require.NoError(t, err)
		require.Empty(t, found)
		require.Equal(t, want, p.slots())
		p.Commit(fmt.Sprintf("INSERT INTO t VALUES (%d, 'b')", 10+i))
		require.Empty(t, p.Sink.Captures, "nothing comes twice")
	}

	// A crash between the two left both: the one that was read further is read, the other goes.
	_, err = slots.Create(t.Context(), p.A.Conn, p.A.Cfg.Slot+"_2")
	require.NoError(t, err)
	ended := p.capture.walsender.Load()
	p.A.Exec("SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE slot_name = '" + p.A.Cfg.Slot + "'")
	pgtest.Until(t, "one is read again", func() bool {
		pid := p.capture.walsender.Load()
		return pid != 0 && pid != ended
	})
	_, _, err = p.capture.tend(t.Context(), "")
	require.NoError(t, err)
	require.Contains(t, []string{first, second}, p.slots())
	p.Commit("INSERT INTO t VALUES (20, 'c')")
	require.Equal(t, 4, p.Same("t"))
}

func TestWhatIsPreparedWhenASlotIsReplacedIsTold(t *testing.T) {
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	own := mtm.GID{Origin: 1, Gen: 1, Seq: 77}
	for _, gid := range []mtm.GID{own, {Origin: 3, Gen: 1, Seq: 5}} {
		p.A.Exec("BEGIN")
		p.A.Exec(fmt.Sprintf("INSERT INTO t VALUES (%d, 'a')", gid.Seq))
		p.A.Exec(gid.SQL("PREPARE TRANSACTION"))
	}
	found, err := p.capture.ownPrepared(t.Context(), p.A.Conn)
	require.NoError(t, err)
	require.Equal(t, []mtm.GID{own}, found)
	p.A.Exec(own.SQL("ROLLBACK PREPARED"))
	p.A.Exec("ROLLBACK PREPARED 'mtm-3-1-5'")
}

// TestSlotsAreReplacedUnderWAL: what is written meanwhile moves the old slot past the beginning of the new one.
func TestSlotsAreReplacedUnderWAL(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	p.Commit("INSERT INTO t VALUES (0, 'a')")
	p.capture.renewLag = -1
	ctx, cancel := context.WithCancel(t.Context())
	writer, done := p.A.Session(), make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			_ = postgres.Run(ctx, writer, "SELECT pg_logical_emit_message(true, 'x', 'y')")
		}
	}()
	for i := range 25 {
		_, err := p.capture.Renew(t.Context())
		require.NoError(t, err)
		require.NotEmpty(t, p.slots(), "replaced %d times", i+1)
	}
	cancel()
	<-done
	p.Commit("INSERT INTO t VALUES (1, 'b')")
	require.Equal(t, 2, p.Same("t"))
}

// TestAMissingSlotIsMade: at the start of a daemon, or before its node comes back.
func TestAMissingSlotIsMade(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	p.Commit("INSERT INTO t VALUES (1, 'a')")
	e, err := applymissed.Inherit(t.Context(), p.A.Cfg)
	require.NoError(t, err)
	require.NoError(t, e.SlotError)
	require.False(t, e.SlotMade, "it is there")

	require.NoError(t, slots.DropSlot(t.Context(), p.A.Cfg))
	e, err = applymissed.Inherit(t.Context(), p.A.Cfg)
	require.NoError(t, err)
	require.NoError(t, e.SlotError)
	require.True(t, e.SlotMade)
	p.Commit("INSERT INTO t VALUES (2, 'b')")

	require.NoError(t, slots.DropSlot(t.Context(), p.A.Cfg))
	_, err = p.capture.Renew(t.Context())
	require.NoError(t, err)
	p.Commit("INSERT INTO t VALUES (3, 'c')")
	require.Equal(t, 3, p.Same("t"))

	require.NoError(t, slots.DropSlot(t.Context(), p.A.Cfg))
	p.A.Exec("BEGIN")
	p.A.Exec("INSERT INTO t VALUES (4, 'd')")
	p.A.Exec("PREPARE TRANSACTION 'x'")
	e, err = applymissed.Inherit(t.Context(), p.A.Cfg)
	require.NoError(t, err)
	require.ErrorContains(t, e.SlotError, "cannot be created while 1 transactions are prepared")
	p.A.Exec("ROLLBACK PREPARED 'x'")
}

// TestALostSlotEndsCapture: what is prepared after that would wait for ever.
func TestALostSlotEndsCapture(t *testing.T) {
	testsize.Long(t)
	n := pgtest.NewNode(t, pgtest.ServerA, 1)
	n.Exec("CREATE PUBLICATION mtm FOR ALL TABLES")
	_, err := slots.CreateSlot(t.Context(), n.Cfg)
	require.NoError(t, err)
	c, ended := NewCapture(n.Cfg, pgtest.NewSink()), make(chan error, 1)
	go func() { ended <- c.Run(t.Context()) }()
	pgtest.Until(t, "it is read", func() bool { return c.walsender.Load() != 0 })
	require.NoError(t, slots.DropSlot(t.Context(), n.Cfg))
	c.Expect(mtm.GID{Origin: 1, Gen: 1, Seq: 1})
	require.ErrorIs(t, pgtest.Wait(t, ended, "its end"), errSlotGone)
}

// TestARestingCaptureGoesOn: with the slot that it has, or with another.
func TestARestingCaptureGoesOn(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	p.Commit("INSERT INTO t VALUES (1, 'a')")
	for i, lag := range []int64{1 << 30, -1} {
		p.capture.Rest(true)
		p.A.Exec(fmt.Sprintf("INSERT INTO t SELECT %d + i, repeat('x', 1000) FROM generate_series(1, 20000) i", 100_000*(i+1)))
		behind := func() bool {
			return p.A.Rows("SELECT bool_or(pg_current_wal_flush_lsn() - sent_lsn > 1 << 20) FROM pg_stat_replication WHERE application_name = 'mtm_capture'")[0] == "|t"
		}
		pgtest.Until(t, "the slot stands still", behind)
		p.capture.renewLag = lag
		_, err := p.capture.Renew(t.Context())
		require.NoError(t, err)
		p.A.Exec("DELETE FROM t WHERE id > 100")
		p.Commit(fmt.Sprintf("INSERT INTO t VALUES (%d, 'b')", 2+i))
		require.Equal(t, 2+i, p.Same("t"))
	}
}

func TestASlotThatKeepsMuchWALDoesNotRest(t *testing.T) {
	testsize.Long(t)
	p := newPair(t, "CREATE TABLE t (id int PRIMARY KEY, v text)")
	require.True(t, p.capture.keepsLittle(t.Context()))
	p.capture.restWAL = 1 << 20
	p.capture.Rest(true)
	p.A.Exec("SELECT pg_logical_emit_message(true, 'x', repeat('y', 2 << 20))")
	p.Commit("INSERT INTO t VALUES (1, 'a')") // which takes the slot
	_, err := p.capture.Renew(t.Context())
	require.NoError(t, err)
	require.False(t, p.capture.restless.Load(), "it may rest again")
}
