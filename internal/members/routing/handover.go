package routing

import (
	"context"
	"fmt"
	"time"

	"mtm"
	"mtm/internal/node/engine"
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
	defer r.resigning.Store(false)
	if err := r.resign(ctx); err != nil {
		return err
	}
	return r.appoint(ctx, r.cfg.Settings.Current().Settings, to)
}

// resign sets resigning, which lets no further transaction commit as the leader's, and waits for those that do. So the next leader has
// followed their sequences before it draws. A cluster whose route has never been leader has no dense ones, and need not wait to the end.
func (r *Router) resign(ctx context.Context) error {
	r.resigning.Store(true)
	release, err := r.cfg.Core.Quiesce(ctx, engine.CallLimit(r.cfg.Core.Status(), drainLimit))
	if err == nil {
		release()
	} else if r.cfg.Settings.Current().Settings.XIDRange().Leader != 0 {
		return fmt.Errorf("node %d stays the leader, because a commit takes long; try again: %w", r.cfg.NodeID, err)
	}
	return nil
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
