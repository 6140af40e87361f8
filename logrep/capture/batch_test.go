package capture

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/internal/await"
	"mtm/logrep/internal/pgtest"
	"mtm/logrep/internal/postgres"
)

func TestNoLongPauseDelaysACommitOrAWalsender(t *testing.T) {
	c := NewCapture(logrep.Config{}, pgtest.NewSink())
	s := &captureStream{Capture: c, streams: map[uint32]*capturedTxn{}}
	next := func(messages uint64) pause {
		c.batch.follow(s)
		return c.pauseAfter(messages)
	}
	require.Equal(t, pauseNone, next(1), "before the stream starts")
	c.batch.on.Store(true)
	require.Equal(t, pauseLong, next(busyMessages))
	require.Equal(t, pauseShort, next(busyMessages+1))
	s.streams[1] = newCapturedTxn(nil)
	require.Equal(t, pauseShort, next(1), "between chunks")

	c.Expect(mtm.GID{Origin: 1, Gen: 1, Seq: 1})
	require.Len(t, c.batch.hurry, 1)
	require.Equal(t, pauseNone, next(busyMessages+1))
	s.chunk = s.streams[1]
	s.chunk.rows = largeRows + 1
	require.Equal(t, pauseShort, next(1), "the commit is behind these rows")
}

func TestWhatIsNotDecodedWakesTheWriterOfStatusUpdates(t *testing.T) {
	c := NewCapture(logrep.Config{}, pgtest.NewSink())
	pgtest.Wait(t, c.kick, "the timer's first run")
	c.Expect(mtm.GID{Origin: 1, Gen: 1, Seq: 1})
	pgtest.Wait(t, c.kick, "a status update")
}

func TestLargeAppliesLearnThatTheWalsenderIsBehind(t *testing.T) {
	o := newOrigin(t, "CREATE TYPE pair AS (a int); CREATE TABLE t (v text, p pair)", func(l *captureLimits) { l.lock = time.Minute })
	backlog := &o.capture.cfg.Catalog.Backlog
	until := func(behind bool) {
		pgtest.Until(t, "the backlog is measured", func() bool {
			await.Signal(backlog.Wanted())
			return backlog.Behind() == behind
		})
	}
	o.goesOn()
	writer := o.A.Session()
	require.NoError(t, postgres.Run(t.Context(), writer, "BEGIN; INSERT INTO t (p) VALUES (ROW(1))"))
	o.A.Exec("BEGIN; ALTER TYPE pair RENAME ATTRIBUTE a TO b") // decoding of that row waits for its lock
	require.NoError(t, postgres.Run(t.Context(), writer, "COMMIT"))
	require.NoError(t, postgres.Run(t.Context(), writer, "SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'mtm.flush', '"+strings.Repeat("x", 2*backlogBytes)+"')"))
	until(true)
	o.A.Exec("ROLLBACK")
	until(false)
	o.goesOn()
}
