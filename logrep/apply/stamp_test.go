package apply

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/internal/testutil/testpg"
	"mtm/internal/testutil/testsize"
	"mtm/logrep"
)

// stamper implements logrep.Stamps and FinishSink.
type stamper struct {
	admitted          atomic.Bool
	refusals, waivers atomic.Int32
	stamp             atomic.Uint64
	done              chan mtm.GID
}

func (s *stamper) Admit(context.Context, *pgconn.PgConn) error {
	if !s.admitted.Load() {
		s.refusals.Add(1)
		return errors.New("an older copy")
	}
	return nil
}
func (s *stamper) Stamp() uint64        { return s.stamp.Load() }
func (s *stamper) Waive() error         { s.waivers.Add(1); return nil }
func (s *stamper) Finished(gid mtm.GID) { s.done <- gid }

func TestEveryEndHasAStampOrAWaiver(t *testing.T) {
	testsize.Long(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	dsn := testpg.New(t, "max_prepared_transactions=4").DSN("postgres")
	db, err := pgx.Connect(ctx, dsn)
	require.NoError(t, err)
	defer func() { _ = db.Close(ctx) }()
	exec := func(sql string) {
		_, err := db.Exec(ctx, sql)
		require.NoError(t, err)
	}
	s := &stamper{done: make(chan mtm.GID, 1)}
	f := NewFinisher(logrep.Config{
		DSN: dsn, FinishConns: 1, Stamps: s, Log: slog.New(slog.DiscardHandler), Missing: func(mtm.GID, mtm.LSN) {},
	}, s)
	running.Go(func() { _ = f.Run(ctx) })
	await := func() {
		select {
		case <-s.done:
		case <-ctx.Done():
			t.Fatal("it was not finished")
		}
	}
	requireStamp := func(want uint64, why string) {
		var got uint64
		require.NoError(t, db.QueryRow(ctx, "SELECT coalesce(max(remote_lsn - '0/0'), 0)::int8 FROM pg_replication_origin_status").Scan(&got))
		require.Equal(t, want, got, why)
	}
	gid := mtm.GID{Origin: 1, Gen: 1, Seq: 1}
	prepare := "BEGIN; " + gid.SQL("PREPARE TRANSACTION")

	exec(prepare)
	s.stamp.Store(1)
	f.Finish(gid, true)
	require.Eventually(t, func() bool { return s.refusals.Load() > 1 }, time.Minute, time.Millisecond)
	require.Empty(t, s.done, "finished in a server that was not admitted")
	s.admitted.Store(true)
	await()
	requireStamp(1, "a commit")

	for _, step := range []struct {
		why, before string
		do          func()
	}{
		{"a rollback", prepare, func() { f.Finish(gid, false) }},
		{"it was ended by hand", "", func() { f.Finish(gid, true) }},
		{"for another session's commit", "", func() { f.Stamp(func() { s.done <- gid }) }},
	} {
		exec(step.before)
		want := s.stamp.Add(1<<32 + 1)
		step.do()
		await()
		requireStamp(want, step.why)
	}
	require.Zero(t, s.waivers.Load())

	// The new catalog row makes the session look the function up again.
	exec(prepare)
	exec("ALTER FUNCTION pg_replication_origin_xact_setup COST 2")
	exec("BEGIN; LOCK pg_proc")
	f.Finish(gid, true)
	await()
	exec("ROLLBACK")
	require.EqualValues(t, 1, s.waivers.Load())

	exec(prepare)
	want := s.stamp.Add(1)
	f.Finish(gid, true)
	await()
	requireStamp(want, "after a failure")
}
