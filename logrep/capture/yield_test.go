package capture

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/logrep/internal/pgtest"
)

// told is a follower that knows the size, and what it was at the last rollback and at the end.
type told struct{ size, rolledBack, ended int64 }

func (f *told) Grew(size int64)   { f.size = size }
func (f *told) RolledBack(uint32) { f.rolledBack = f.size }
func (f *told) Ended(bool)        { f.ended = f.size }

func TestSendingAheadYieldsToLateCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock is fake
		var peer told
		c := NewCapture(logrep.Config{Follow: func(string) mtm.Follower { return &peer }}, pgtest.NewSink())
		txn := &capturedTxn{ahead: yielding{capture: c}}
		s := &captureStream{Capture: c, streams: map[uint32]*capturedTxn{1: txn}}
		f, size := txn.ahead.follow("spill"), int64(0)
		grow := func(steps int) (behind int64) {
			for range steps {
				size++
				f.Grew(size)
			}
			return size - peer.size
		}
		late := func(seq uint64) mtm.GID {
			gid := mtm.GID{Origin: 1, Gen: 1, Seq: seq}
			c.Expect(gid)
			time.Sleep(lateCommit + 1)
			return gid
		}
		gid := late(1)
		require.Zero(t, grow(5), "there are processors enough")
		c.decoded(gid)
		c.batch.recordPauseOverrun(time.Second)
		require.Zero(t, grow(5), "no commit waits")

		gid = late(2)
		require.EqualValues(t, 2*yieldTrickle-2, grow(2*yieldTrickle))
		c.decoded(gid)
		time.Sleep(yieldFor)
		require.EqualValues(t, yieldTrickle-2, grow(yieldTrickle), "it catches up gradually")
		s.keepalive(1, false)
		require.Positive(t, grow(0))
		time.Sleep(yieldFor + 1)
		s.keepalive(1, false)
		require.Zero(t, grow(0), "and at once when the file has stopped growing")

		late(3)
		require.Positive(t, grow(1))
		f.RolledBack(7)
		require.Equal(t, size, peer.rolledBack)
		require.Positive(t, grow(3))
		f.Ended(true)
		require.Equal(t, size, peer.ended)
	})
}
