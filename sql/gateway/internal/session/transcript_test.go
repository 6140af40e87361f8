package session

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
)

// TestTranscripts runs the files in testdata; -rewrite writes their results anew. After each command all goes on until nothing is left to do,
// or with until=X up to the call X, or with until=pg up to the next statement that PostgreSQL would run.
//
//	query       the client sends the input as a Query
//	batch       it sends each line as Parse, Bind and Execute, but for the lines flush, sync and close
//	copy        it sends a row and CopyDone
//	lose        the next commit loses a conflict
//	deny        the next run of a locking statement does not count
//	abort       a remote transaction needs the session's locks
//	cancel      the client sends a cancel request
//	evict       the session loses its cluster-wide locks
//	wait        a second passes
//	hang-up     the client does
//	disconnect  PostgreSQL does
func TestTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		w := newWorld()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			w.lines = nil
			w.command(t, d)
			var until string
			d.MaybeScanArgs(t, "until", &until)
			w.settle(func() bool {
				return until == "pg" && len(w.pg.inbox) > 0 || fmt.Sprintf("%T", w.call) == "session."+until
			})
			if w.View().Closed {
				w.note("session", "closed")
			}
			return strings.Join(w.lines, "\n")
		})
		require.Zero(t, w.permits)
		require.Empty(t, w.pg.alone)
		require.Zero(t, w.pg.miscounted)
	})
}

func (w *world) command(t *testing.T, d *datadriven.TestData) {
	switch d.Cmd {
	case "query":
		w.FromClient(wire.AppendQuery(nil, d.Input))
	case "batch":
		w.FromClient(batch(strings.Split(d.Input, "\n")...))
	case "copy":
		w.FromClient(copyData)
	case "lose":
		w.loses++
	case "deny":
		w.denials++
	case "abort":
		w.abort()
	case "evict":
		w.Evict(&mtm.Error{Code: mtm.CodeCannotConnect}, false)
	case "cancel":
		w.Cancel()
	case "wait":
		w.now = w.now.Add(time.Second)
		w.Tick(false)
	case "hang-up":
		w.ClientGone()
	case "disconnect":
		w.pg.inbox = nil
		w.BackendGone(io.EOF)
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
}
