package capture

import (
	"context"
	"errors"
	"sync"
)

// A renewal waits for all open transactions, and a stream may wait for the renewal. So no transaction may wait for a stream while a renewal
// runs: the renewal ends the waits that it finds, and refuses new ones.

var errRenewing = errors.New("the replication slot of this node is being recreated, which requires all open transactions to end")

// streamWaits is shared by the Captures of a node's databases. The zero value allows waits.
type streamWaits struct {
	mu      sync.Mutex
	refused chan struct{} // closed while a renewal runs
}

func (w *streamWaits) refusal() chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refused == nil {
		w.refused = make(chan struct{})
	}
	return w.refused
}

// refuse ends all waits, present and future, until allow is called. Only one caller may refuse at a time.
func (w *streamWaits) refuse() (allow func()) {
	close(w.refusal())
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.refused = nil
	}
}

// askStream offers request to the stream of c, and waits for the answer that request sends. It is the only way to give a stream a job.
func askStream[T any](ctx context.Context, c *Capture, request auditRequest, answered <-chan T) (answer T, err error) {
	refused := c.waits.refusal()
	for offer := c.audits; ; offer = nil {
		select {
		case offer <- request:
		case answer = <-answered:
			return answer, nil
		case <-refused:
			return answer, errRenewing
		case <-ctx.Done():
			return answer, ctx.Err()
		}
	}
}
