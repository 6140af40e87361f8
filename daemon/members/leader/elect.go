package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"mtm/admin"
	"mtm/daemon/engine"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

var taskElect = retry.Task{
	Failure: "could not elect a leader", Level: slog.LevelWarn,
	Hint: "Sessions with mtm.route = leader wait meanwhile. Remove the cause.",
}

const (
	electDelay = 200 * time.Millisecond // other members leave an election to the lowest one for so long
	electPause = time.Second            // after an election that failed
	drainLimit = time.Second            // for the commits in progress at a switchover
	endLimit   = 5 * time.Second        // for the sessions to end after that
	passLimit  = 15 * time.Second       // for the next leader to pass the transaction IDs of this one
	orderLimit = 20 * time.Second       // for any node to pass those of a lost leader; then one leads that has not
	claimLimit = 5 * time.Second        // for a new leader to claim its transaction IDs; then another takes over
)

// election fills a vacancy. One goroutine owns it.
type election struct {
	*Router
	vacant time.Time  // since when this node has seen no leader that serves; zero: it sees one
	named  mtm.NodeID // whom the setting names
	since  time.Time  // and since when, in this vacancy
	next   time.Time  // no attempt before
}

// step makes the lowest of the fittest online members the leader if there is none. A cluster in which nobody uses a leader commits nothing for it.
func (e *election) step(ctx context.Context, now time.Time) {
	status := e.cfg.Core.Status()
	if status == nil || status.Status != mtm.StatusOnline || status.NoLogin.Has(e.cfg.NodeID) {
		e.vacant = time.Time{}
		e.overdue.Store(false)
		return
	}
	seen := e.cfg.Settings.Current()
	id := seen.Leader()
	member := id != 0 && status.Generation.Members.Has(id)
	slotless := status.Slotless.Without(e.cfg.NodeID) // this node is online, so it has a slot
	if member && !slotless.Has(id) && serves(seen.Settings) && (id != e.cfg.NodeID || e.hasRange(seen.Settings)) {
		e.vacant = time.Time{}
		e.overdue.Store(false)
		e.vacancy.Store(nil)
		return
	}
	if e.vacant.IsZero() || id != e.named {
		e.vacant, e.since, e.named = cmp.Or(e.vacant, now), now, id
	}
	e.overdue.Store(now.Sub(e.vacant) >= orderLimit)
	fit := e.fittest(status.Online.Minus(slotless).With(e.cfg.NodeID))
	lowest, waited := fit.IDs()[0], now.Sub(e.since)
	switch {
	case !seen.Routed && !e.wanted.Load(), now.Before(e.next), lowest != e.cfg.NodeID && waited < electDelay:
		return
	case member && (id == e.cfg.NodeID || waited < claimLimit):
		return
	}
	if seen.Route() == schema.RouteLeader { // only a node itself knows that it has passed the IDs
		if !fit.Has(e.cfg.NodeID) && now.Sub(e.vacant) < orderLimit+claimLimit {
			return
		}
		lowest = e.cfg.NodeID
	}
	if err := e.behind(seen.Settings); err != nil {
		e.vacancy.Store(&err)
		return
	}
	err := e.appoint(ctx, seen.Settings, lowest)
	if err == nil || errors.Is(err, settings.ErrChanged) || ctx.Err() != nil {
		return
	}
	e.next = now.Add(electPause)
	e.vacancy.Store(&err)
	taskElect.Failed(e.cfg.Log, err)
}

func (r *Router) appoint(ctx context.Context, seen schema.Settings, id mtm.NodeID) error {
	return r.cfg.Settings.Change(ctx, seen, schema.SettingLeader, strconv.Itoa(int(id)))
}

// switchover makes to the leader; 0: the lowest online node other than the leader. That node first passes the leader's transaction IDs, if
// it must. Then the leader itself carries it out, so that its sessions have ended before the new one serves any.
func (r *Router) switchover(ctx context.Context, to mtm.NodeID, forwarded bool) (mtm.NodeID, error) {
	status := r.cfg.Core.Status()
	if status == nil || status.Status != mtm.StatusOnline {
		return 0, fmt.Errorf("node %d is not online: use another node", r.cfg.NodeID)
	}
	leader := r.Leader()
	if candidates := r.fittest(status.Online.Without(leader)); to == 0 && candidates != 0 {
		to = candidates.IDs()[0]
	}
	switch {
	case to == 0:
		return 0, errors.New("no node other than the leader is online")
	case !status.Online.Has(to):
		return 0, fmt.Errorf("node %d cannot be the leader: only nodes %v are online", to, status.Online)
	case to == leader:
		return to, nil
	case status.NoLogin.Has(to):
		return 0, fmt.Errorf("node %d cannot be the leader while it takes no login: see mtmctl status", to)
	case r.isQuarantined(to):
		return 0, fmt.Errorf("node %d cannot be the leader while it is quarantined: run mtmctl repair", to)
	case forwarded || r.cfg.Settings.Current().Route() != schema.RouteLeader:
	case to != r.cfg.NodeID:
		return to, r.ask(ctx, to, &mtmpb.SwitchoverRequest{To: uint32(to)})
	default:
		if err := eventually(ctx, passLimit, func() error { return r.behind(r.cfg.Settings.Current().Settings) }); err != nil {
			return 0, fmt.Errorf("%w; try again later", err)
		}
	}
	return to, r.switchTo(ctx, to, forwarded)
}

func (r *Router) switchTo(ctx context.Context, to mtm.NodeID, forwarded bool) error {
	if !r.switching.TryLock() {
		return errors.New("another switchover is in progress")
	}
	defer r.switching.Unlock()
	seen, leader := r.cfg.Settings.Current().Settings, r.Leader()
	switch {
	case leader == to:
		return nil
	case leader == r.cfg.NodeID:
		defer r.drain(ctx)()
		defer r.resigning.Store(false)
		if err := r.resign(ctx); err != nil {
			return err
		}
	case leader != 0 && forwarded:
		return settings.ErrChanged
	case leader != 0:
		return r.ask(ctx, leader, &mtmpb.SwitchoverRequest{To: uint32(to), Forwarded: true})
	}
	if err := r.appoint(ctx, seen, to); err != nil {
		return err
	}
	return eventually(ctx, claimLimit, func() error {
		if now := r.cfg.Settings.Current().Settings; now.Leader() != to || !serves(now) {
			return fmt.Errorf("node %d has not begun to lead, so another node takes over: see mtmctl status", to)
		}
		return nil
	})
}

// eventually waits until check gives nil, or gives its last error.
func eventually(ctx context.Context, limit time.Duration, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(checkEvery / 5):
		case <-ctx.Done():
			return err
		}
	}
}

func (r *Router) ask(ctx context.Context, node mtm.NodeID, req *mtmpb.SwitchoverRequest) error {
	return r.cfg.Dial.Call(ctx, node, admin.NoLimit, func(ctx context.Context, conn *admin.Conn) error {
		_, err := conn.Switchover(ctx, req)
		return err
	})
}

// drain ends all routed sessions, between two commits if it can, and takes no new one until resume is called.
func (r *Router) drain(ctx context.Context) (resume func()) {
	r.setDraining(true)
	if open := r.openTerms(); len(open) > 0 {
		if release, err := r.cfg.Core.Quiesce(ctx, engine.CallLimit(r.cfg.Core.Status(), drainLimit)); err == nil {
			defer release()
		}
		for _, t := range open {
			t.end()
		}
		ctx, cancel := context.WithTimeout(ctx, endLimit)
		defer cancel()
		for _, t := range open {
			select {
			case <-t.done:
			case <-ctx.Done():
			}
		}
	}
	return func() { r.setDraining(false) }
}
