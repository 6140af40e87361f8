package pgtest

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/logrep/applymissed"
	"mtm/logrep/internal/await"
)

// RecoverSink records the position that recovery has reached, and counts its conflicts.
type RecoverSink struct {
	t       testing.TB
	handled bool

	Mu        sync.Mutex
	At        uint64
	Conflicts int
	changed   chan struct{}
}

// NewRecoverSink returns a RecoverSink, which records for a test how far a node has caught up on missed commits. It starts at position 0.
func NewRecoverSink(t testing.TB) *RecoverSink {
	return &RecoverSink{t: t, changed: make(chan struct{}, 1)}
}

func (s *RecoverSink) Recovered(at uint64) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if at < s.At {
		s.t.Errorf("recovered %d after %d", at, s.At)
	}
	s.At = at
	await.Signal(s.changed)
}

func (s *RecoverSink) Conflict(mtm.GID, uint64, uint32, string, func() error) bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Conflicts++
	return s.handled
}

// Reach waits until the node under test has applied the commits that it missed, up to position at in their sequence. It fails the test if the node
// goes further or takes over a minute.
func (s *RecoverSink) Reach(at uint64) {
	s.t.Helper()
	deadline := time.After(60 * time.Second)
	for {
		s.Mu.Lock()
		now := s.At
		s.Mu.Unlock()
		if now >= at {
			require.Equal(s.t, at, now)
			return
		}
		select {
		case <-s.changed:
		case <-deadline:
			require.Fail(s.t, "recovery does not get on", "it is at %d, not %d", now, at)
		}
	}
}

// Recovery starts a Recoverer on the pair's member, for tests in which the member catches up by recovery instead of applying.
func (p *Pair) Recovery() (*applymissed.Recoverer, *RecoverSink) {
	sink := NewRecoverSink(p.T)
	r := applymissed.NewRecoverer(p.B.Cfg, sink)
	p.Run(r.Run)
	return r, sink
}

// Committed runs the statements in one transaction, commits it on the origin alone, and returns what was captured.
func (p *Pair) Committed(sql ...string) Captured {
	p.T.Helper()
	c := p.Prepare(sql...)
	p.FinishA.Finish(c.GID, true)
	require.Equal(p.T, c.GID, Wait(p.T, p.Sink.Finishes, "Finished"))
	p.source.Ack(c.LSN)
	return c
}
