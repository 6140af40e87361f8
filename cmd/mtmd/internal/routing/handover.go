package routing

import (
	"context"
	"time"

	"mtm"
)

// handOverWait is how long new routed sessions wait for those of a leader that is drained. Transactions of two leaders could conflict.
const handOverWait = 2 * time.Second

// SetLeaving says whether this node is drained. Its gateway then ends each session between two transactions, so a change of the leader ends none.
// As the leader it takes no new session: those wait for the next one.
func (r *Router) SetLeaving(on bool) { r.leaving.Store(on) }

// HandOver makes to the leader, if this node is. Sessions that are still in a transaction after a short wait finish it here.
func (r *Router) HandOver(ctx context.Context, to mtm.NodeID) error {
	r.switching.Lock()
	defer r.switching.Unlock()
	if r.Leader() != r.cfg.NodeID {
		return nil
	}
	r.setDraining(true)
	defer r.setDraining(false)
	limited, cancel := context.WithTimeout(ctx, min(handOverWait, r.cfg.Wait/4))
	defer cancel()
	for _, t := range r.openTerms() {
		select {
		case <-t.done:
		case <-limited.Done():
		}
	}
	return r.appoint(ctx, r.cfg.Settings.Current().Settings, to)
}

func (r *Router) setDraining(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.draining = on
}

// outlasts reports whether a session of a former leader goes on for now. One that this node only relays is for the former leader to end,
// while both nodes serve.
func (r *Router) outlasts(t *term, members mtm.NodeSet) bool {
	return r.refusal() == nil && members.Has(t.leader) && (t.leader != r.cfg.NodeID || r.leaving.Load())
}
