package dmq

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// followed is what the receiver of a payload was told of it.
type followed struct {
	mu         sync.Mutex
	spill      string
	size       int64
	rolledBack []uint32
	ends       []bool
}

func (f *followed) with(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

func (f *followed) Grew(size int64)      { f.with(func() { f.size = size }) }
func (f *followed) RolledBack(id uint32) { f.with(func() { f.rolledBack = append(f.rolledBack, id) }) }
func (f *followed) Ended(complete bool)  { f.with(func() { f.ends = append(f.ends, complete) }) }

func (f *followed) await(t *testing.T, ok func() bool) {
	t.Helper()
	require.Eventually(t, func() (is bool) { f.with(func() { is = ok() }); return is }, patience, time.Millisecond)
}

// countedSpills counts the files that are opened to be sent whole.
type countedSpills struct {
	Spills
	opens *atomic.Int32
}

func (s countedSpills) Open(name string) (io.ReadSeekCloser, error) {
	s.opens.Add(1)
	return s.Spills.Open(name)
}

// aheadPair is two nodes, of which the first has sent half of a payload ahead.
type aheadPair struct {
	a, b    *node
	toB     *proxy
	message mtm.Message
	data    []byte
	sending mtm.Follower
	got     followed
	resent  atomic.Int32
}

func startAhead(t *testing.T, idle time.Duration) *aheadPair {
	p := &aheadPair{}
	p.a, p.b, _, p.toB = pair(t, func(c *Config) {
		files := c.Spills
		c.Spills = countedSpills{files, &p.resent}
		c.Ahead = Ahead{
			Open: func(name string) (io.ReadCloser, error) { return files.Open(name) }, Idle: idle,
			Receive: func(_ mtm.NodeID, spill string) mtm.Follower {
				p.got.with(func() { p.got.spill = spill })
				return &p.got
			},
		}
	})
	p.message, p.data = large(t, p.a, 1, 3*bulkChunk)
	p.sending = p.a.SendAhead(mtm.Nodes(1, 2), "large1")
	p.sending.RolledBack(7)
	p.sending.Grew(int64(len(p.data) / 2))
	if idle == patience {
		p.got.await(t, func() bool { return p.got.size == int64(len(p.data)/2) })
	}
	return p
}

// finish sends the rest and the message, and requires that it arrives once and whole.
func (p *aheadPair) finish(t *testing.T) mtm.Prepare {
	p.sending.Grew(int64(len(p.data)))
	p.sending.Ended(true)
	p.a.Send(p.message)
	waitPrepares(t, p.b, 1)
	require.Eventually(t, func() bool { return p.a.Stats()[0].Queued == 0 }, patience, time.Millisecond)
	got := waitPrepares(t, p.b, 1)
	require.Len(t, got, 1)
	require.Equal(t, p.data, spilled(t, p.b, got[0]))
	return got[0]
}

func (p *aheadPair) awaitRemoval(t *testing.T) {
	p.got.await(t, func() bool { return len(p.got.ends) == 1 && !p.got.ends[0] })
	require.Eventually(t, func() bool {
		left, err := filepath.Glob(filepath.Join(p.b.dir, "tmp-*"))
		return err == nil && len(left) == 0
	}, patience, time.Millisecond)
}

func TestAPayloadThatWentAheadIsSentOnce(t *testing.T) {
	p := startAhead(t, patience)
	got := p.finish(t)
	require.Zero(t, p.resent.Load())
	p.got.with(func() {
		require.Equal(t, p.got.spill, got.Payload.Spill)
		require.Equal(t, []uint32{7}, p.got.rolledBack)
		require.Equal(t, []bool{true}, p.got.ends)
	})
}

func TestADroppedPayloadLeavesNothingAhead(t *testing.T) {
	p := startAhead(t, patience)
	p.sending.Ended(false)
	p.awaitRemoval(t)
}

func TestAPayloadIsSentWholeIfItsTransferAheadEnds(t *testing.T) {
	for name, idle := range map[string]time.Duration{"cut": patience, "idle": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			p := startAhead(t, idle)
			if idle == patience {
				p.toB.cut()
			}
			require.Eventually(t, func() bool {
				p.sending.Grew(int64(len(p.data) / 2))
				p.sending.RolledBack(7) // a cut shows when something is sent
				l := p.a.link(2)
				l.mu.Lock()
				defer l.mu.Unlock()
				return len(l.ahead.open) == 0
			}, patience, 20*time.Millisecond)
			p.finish(t)
			require.NotZero(t, p.resent.Load())
		})
	}
}

func TestWhatWentAheadMustBeThePayloadOfItsMessage(t *testing.T) {
	p := startAhead(t, patience)
	p.sending.Ended(true) // with half of the bytes
	p.a.Send(p.message)
	got := waitPrepares(t, p.b, 1)[0]
	p.awaitRemoval(t)
	require.Equal(t, p.data, spilled(t, p.b, got))
	_, err := os.Stat(filepath.Join(p.b.dir, p.got.spill))
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestAPayloadThatIsProposedAgainGetsAFileOfItsOwn(t *testing.T) {
	p := startAhead(t, patience)
	first := p.finish(t)
	p.a.Send(p.message)
	second := waitPrepares(t, p.b, 2)[1]
	require.NotEqual(t, first.Payload.Spill, second.Payload.Spill)
	require.Equal(t, p.data, spilled(t, p.b, second))
}
