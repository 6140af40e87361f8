package leader

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"mtm/daemon/engine"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
)

// handOverWait is how long new routed sessions wait for those of a leader that is drained. Transactions of two leaders could conflict.
const handOverWait = 2 * time.Second

// damagedPause is the least time between two switchovers that one node makes because it is damaged, unless it is quarantined. All nodes may
// have the same damage, and notice it only while they lead.
const damagedPause = 10 * time.Minute

// fittest returns those of nodes that should lead. It leaves out the ones that take no login, then the damaged ones, and then those with a full
// disk, unless that leaves none.
func (r *Router) fittest(nodes mtm.NodeSet) mtm.NodeSet {
	if status := r.cfg.Core.Status(); status != nil {
		nodes = cmp.Or(nodes.Minus(status.NoLogin), nodes)
	}
	damaged, _ := r.cfg.Damaged()
	nodes = cmp.Or(nodes.Minus(damaged), nodes)
	full, _ := r.cfg.Full()
	return cmp.Or(nodes.Minus(full), nodes)
}

// isQuarantined reports whether a node must not lead.
func (r *Router) isQuarantined(id mtm.NodeID) bool {
	damaged, quarantined := r.cfg.Damaged()
	return quarantined && damaged.Has(id)
}

// abdication hands over the leadership while another node is fitter. The clients of a damaged leader would read wrong rows, and write what
// follows from them on all nodes. A leader that takes no login locks out the new clients of all nodes. One goroutine owns it.
type abdication struct {
	*Router
	next time.Time // no attempt before
	left time.Time // when this node last handed over
}

func (a *abdication) step(ctx context.Context, now time.Time) {
	status, self := a.cfg.Core.Status(), a.cfg.NodeID
	if status == nil || status.Held || now.Before(a.next) || a.Leader() != self {
		return
	}
	fit := a.fittest(status.Online.With(self))
	why, due := "is damaged", now.Sub(a.left) >= damagedPause || a.isQuarantined(self)
	if full, _ := a.cfg.Full(); full.Has(self) {
		why, due = "has a full disk", true
	}
	if status.NoLogin.Has(self) {
		why, due = "takes no login", status.LoginsSettled
	}
	if fit.Has(self) || !due {
		return
	}
	higher := slices.IndexFunc(fit.IDs(), func(id mtm.NodeID) bool { return id > self }) // so that two damaged nodes do not take turns
	to, err := a.switchover(ctx, fit.IDs()[max(higher, 0)], false)
	if err != nil {
		a.next = time.Now().Add(electPause)
		taskLeave.Failed(a.cfg.Log, err)
		return
	}
	a.left = now
	a.cfg.Log.Warn("handed over the leadership, because this node "+why, "leader", to)
}

var taskLeave = retry.Task{
	Failure: "could not hand over the leadership of a node that is damaged, is full or takes no login", Level: slog.LevelWarn,
	Hint: "Bring another node online, or run mtmctl switchover.",
}

// SetLeaving says whether this node is drained. Its gateway then ends each session between two transactions, so a change of the leader ends none.
// As the leader it takes no new session: those wait for the next one.
func (r *Router) SetLeaving(on bool) { r.leaving.Store(on) }

// HandOver makes one of to the leader, if this node is. Sessions that are still in a transaction after a short wait finish it here, unless
// they use a dense sequence.
func (r *Router) HandOver(ctx context.Context, to mtm.NodeSet) error {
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
	return r.appoint(ctx, r.cfg.Settings.Current().Settings, r.fittest(to).IDs()[0])
}

// resign sets resigning, which lets no further transaction commit as the leader's, and waits for those that do. So the next leader has
// followed their sequences before it draws. A cluster whose route has never been leader has no dense ones, and need not wait to the end.
func (r *Router) resign(ctx context.Context) error {
	if r.cfg.EndDraws != nil {
		r.cfg.EndDraws(ctx) // only the leader tells of dense sequences
	}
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
