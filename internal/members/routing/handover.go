package routing

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"mtm"
	"mtm/internal/base/retry"
	"mtm/internal/node/engine"
)

// handOverWait is how long new routed sessions wait for those of a leader that is drained. Transactions of two leaders could conflict.
const handOverWait = 2 * time.Second

// damagedPause is the least time between two switchovers that one node makes because it is damaged. All nodes may have the same damage.
const damagedPause = 10 * time.Minute

// leaveWhenDamaged makes another node the leader when the clients of this one meet a file that PostgreSQL cannot use. Their statements fail
// before the commit, so no other node could outvote this one. It returns ctx's error.
func (r *Router) leaveWhenDamaged(ctx context.Context) error {
	var next time.Time
	return retry.Every(ctx, restEvery, func() {
		if r.cfg.Damaged == nil || !r.cfg.Damaged() || time.Now().Before(next) || r.Leader() != r.cfg.NodeID {
			return
		}
		status := r.cfg.Core.Status()
		if status == nil || status.Held {
			return
		}
		var to mtm.NodeID // the next higher node, so that two damaged ones do not take turns; 0: the lowest
		if online := status.Online.With(r.cfg.NodeID).IDs(); online[len(online)-1] != r.cfg.NodeID {
			to = online[slices.Index(online, r.cfg.NodeID)+1]
		}
		to, err := r.switchover(ctx, to, false)
		if err != nil {
			next = time.Now().Add(electPause)
			taskLeave.Failed(r.cfg.Log, err)
			return
		}
		next = time.Now().Add(damagedPause)
		r.cfg.Log.Warn("handed over the leadership, because PostgreSQL cannot read or write a file", "leader", to)
	})
}

var taskLeave = retry.Task{
	Failure: "could not hand over the leadership of a damaged node", Level: slog.LevelWarn,
	Hint: "Bring another node online, or run mtmctl switchover.",
}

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
