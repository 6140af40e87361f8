package routing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"mtm"
	"mtm/cmd/mtmd/internal/settings"
	"mtm/internal/retry"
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
)

// election fills a vacancy. One goroutine owns it.
type election struct {
	*Router
	vacant time.Time // since when this node has seen no leader; zero: it sees one
	next   time.Time // no attempt before
}

// step makes the lowest online member the leader if there is none. A cluster in which nobody uses a leader commits nothing for it.
func (e *election) step(ctx context.Context, now time.Time) {
	status := e.cfg.Core.Status()
	if status == nil || status.Status != mtm.StatusOnline {
		e.vacant = time.Time{}
		return
	}
	seen := e.cfg.Settings.Current()
	if id := seen.Leader(); id != 0 && status.Generation.Members.Has(id) {
		e.vacant = time.Time{}
		e.vacancy.Store(nil)
		return
	}
	if e.vacant.IsZero() {
		e.vacant = now
	}
	lowest := status.Online.With(e.cfg.NodeID).IDs()[0]
	if !seen.Routed && !e.wanted.Load() || now.Before(e.next) || lowest != e.cfg.NodeID && now.Sub(e.vacant) < electDelay {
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

// switchover makes to the leader; 0: the lowest online node other than the leader. The leader itself carries it out, so that its
// sessions have ended before the new one serves any.
func (r *Router) switchover(ctx context.Context, to mtm.NodeID, forwarded bool) (mtm.NodeID, error) {
	if !r.switching.TryLock() {
		return 0, errors.New("another switchover is in progress")
	}
	defer r.switching.Unlock()
	status := r.cfg.Core.Status()
	if status == nil || status.Status != mtm.StatusOnline {
		return 0, fmt.Errorf("node %d is not online: use another node", r.cfg.NodeID)
	}
	seen, leader := r.cfg.Settings.Current().Settings, r.Leader()
	candidates := status.Online.IDs()
	for i := 0; to == 0 && i < len(candidates); i++ {
		if candidates[i] != leader {
			to = candidates[i]
		}
	}
	switch {
	case to == 0:
		return 0, errors.New("no node other than the leader is online")
	case !status.Online.Has(to):
		return 0, fmt.Errorf("node %d cannot be the leader: only nodes %v are online", to, status.Online)
	case to == leader:
		return to, nil
	case leader == r.cfg.NodeID:
		defer r.drain(ctx)()
	case leader != 0 && forwarded:
		return 0, settings.ErrChanged
	case leader != 0:
		return to, r.askLeader(ctx, leader, to)
	}
	return to, r.appoint(ctx, seen, to)
}

func (r *Router) askLeader(ctx context.Context, leader, to mtm.NodeID) error {
	conn, err := r.cfg.Dial(leader)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	_, err = conn.Switchover(ctx, &mtmpb.SwitchoverRequest{To: uint32(to), Forwarded: true})
	return err
}

// drain ends all routed sessions, between two commits if it can, and takes no new one until resume is called.
func (r *Router) drain(ctx context.Context) (resume func()) {
	r.setDraining(true)
	if open := r.openTerms(); len(open) > 0 {
		if release, err := r.cfg.Core.Quiesce(ctx, drainLimit); err == nil {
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
