package runbook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/internal/mtm"
)

// This file drives a forced quorum. It keeps no state: after a crash, the nodes' reports say what is left to do.

const (
	quorumCallWait = 30 * time.Second // for the answer of a kept node
	lostNodeWait   = 3 * time.Second  // for the answer of a node that is thought to be lost
	quorumPoll     = 100 * time.Millisecond
)

// ForcedQuorum is an operator's wish to go on with some nodes only.
type ForcedQuorum struct {
	Keep     mtm.NodeSet
	Nodes    map[mtm.NodeID]admin.Quorum // all of Keep, and any others
	Progress func(line string)
}

// QuorumPlan is a plan with the reports that it rests on.
type QuorumPlan struct {
	coordinator.ForcePlan
	Kept []coordinator.Survivor // ascending
}

// quorumRefusal is an ErrPrecheck with a text of its own.
type quorumRefusal struct{ error }

func (quorumRefusal) Is(target error) bool { return target == admin.ErrPrecheck }

// Plan changes nothing. Its error wraps ErrNotReachable if a kept node does not answer, and ErrPrecheck if the wish is refused.
func (q ForcedQuorum) Plan(ctx context.Context) (QuorumPlan, error) {
	p, err := q.plan(ctx)
	if err != nil || p.Done {
		return p, err
	}
	alive, err := q.findAlive(ctx)
	if alive = alive.Intersect(p.Last.Configured).Minus(q.Keep); err == nil && alive != 0 {
		err = quorumRefusal{fmt.Errorf("nodes %v are alive: their mtmd answers. Repair their PostgreSQL or their network, or stop them for good", alive)}
	}
	return p, err
}

func (q ForcedQuorum) plan(ctx context.Context) (QuorumPlan, error) {
	kept, err := q.survey(ctx, nil)
	if held := coordinator.HeldBy(kept); err == nil && len(held) > 0 {
		kept, err = q.survey(ctx, held)
	}
	if err != nil {
		return QuorumPlan{}, err
	}
	plan, err := coordinator.PlanForce(kept)
	if err != nil {
		return QuorumPlan{}, quorumRefusal{err}
	}
	return QuorumPlan{ForcePlan: plan, Kept: kept}, nil
}

func (q ForcedQuorum) survey(ctx context.Context, ask []mtm.GID) ([]coordinator.Survivor, error) {
	return q.each(ctx, func(ctx context.Context, n admin.Quorum) (coordinator.Survivor, error) { return n.Survey(ctx, ask) })
}

// each calls the kept nodes in ascending order, until one fails.
func (q ForcedQuorum) each(ctx context.Context, call func(context.Context, admin.Quorum) (coordinator.Survivor, error)) (kept []coordinator.Survivor, err error) {
	ctx, cancel := context.WithTimeout(ctx, quorumCallWait)
	defer cancel()
	for _, id := range q.Keep.IDs() {
		s, err := call(ctx, q.Nodes[id])
		if err != nil {
			return nil, fmt.Errorf("kept node %d: %w", id, err)
		}
		kept = append(kept, s)
	}
	return kept, nil
}

// findAlive is the nodes that answer this program or a kept node, although they may have no link.
func (q ForcedQuorum) findAlive(ctx context.Context) (alive mtm.NodeSet, failed error) {
	var (
		mu     sync.Mutex
		asking sync.WaitGroup
	)
	for id, n := range q.Nodes {
		asking.Go(func() {
			found, err := q.aliveBy(ctx, id, n)
			mu.Lock()
			defer mu.Unlock()
			alive, failed = alive.Union(found), errors.Join(failed, err)
		})
	}
	asking.Wait()
	return alive, failed
}

func (q ForcedQuorum) aliveBy(ctx context.Context, id mtm.NodeID, n admin.Quorum) (mtm.NodeSet, error) {
	if !q.Keep.Has(id) {
		ctx, cancel := context.WithTimeout(ctx, lostNodeWait)
		defer cancel()
		if admin.Alive(n.Standing(ctx)) {
			return mtm.Nodes(id), nil
		}
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, quorumCallWait)
	defer cancel()
	alive, err := n.FindAlive(ctx)
	if err == nil {
		return alive, nil
	}
	if err = fmt.Errorf("kept node %d: %w", id, err); errors.Is(err, admin.ErrNotReachable) {
		return 0, err
	}
	return 0, quorumRefusal{err}
}

// Run carries out p, which Plan has just made, and waits until all kept nodes serve or ctx ends. It returns the plan that was carried
// out: the nodes may have learned outcomes before they were sealed.
func (q ForcedQuorum) Run(ctx context.Context, p QuorumPlan) (QuorumPlan, error) {
	var err error
	if !p.Done {
		p, err = q.force(ctx, p.Gen)
	}
	if err == nil {
		err = q.await(ctx, p)
	}
	if err != nil {
		return p, fmt.Errorf("%w\nthe kept nodes may serve nobody until force-quorum is run again", err)
	}
	return p, nil
}

func (q ForcedQuorum) force(ctx context.Context, gen mtm.Generation) (QuorumPlan, error) {
	q.Progress(fmt.Sprintf("cutting nodes %v off from the lost nodes", q.Keep))
	_, err := q.each(ctx, func(ctx context.Context, n admin.Quorum) (coordinator.Survivor, error) {
		s, err := n.Seal(ctx, coordinator.Seal{Gen: gen})
		if err == nil && s.State.Vote != gen {
			err = fmt.Errorf("it refuses: a lost node has returned (it is connected to %v), or another force-quorum is running", s.Connected)
		}
		return s, err
	})
	if err != nil {
		return QuorumPlan{}, err
	}
	p, err := q.plan(ctx)
	if err != nil {
		return p, errors.New(err.Error()) // no ErrPrecheck: the nodes are sealed
	}
	if p.Done {
		return p, nil
	}
	p.Gen = gen
	q.Progress(fmt.Sprintf("node %d ends what is in doubt, and begins generation %d", p.Source, gen.Num))
	ctx, cancel := context.WithTimeout(ctx, quorumCallWait)
	defer cancel()
	if _, err := q.Nodes[p.Source].Force(ctx, p.Force()); err != nil {
		return p, fmt.Errorf("kept node %d: %w", p.Source, err)
	}
	return p, nil
}

// await waits until all kept nodes serve in the forced epoch.
func (q ForcedQuorum) await(ctx context.Context, p QuorumPlan) error {
	again := time.NewTicker(quorumPoll)
	defer again.Stop()
	for told := mtm.NodeSet(0); ; {
		kept, err := q.survey(ctx, nil)
		if err != nil {
			return err
		}
		var waiting mtm.NodeSet
		for _, s := range kept {
			switch {
			case s.Truncated:
				return fmt.Errorf("node %d is further behind than the journals reach: stop it, and keep only nodes %v", s.ID, q.Keep.Without(s.ID))
			case s.Leaving:
				return fmt.Errorf("node %d is being drained or stopped", s.ID)
			case !s.Serves:
				waiting = waiting.With(s.ID)
			}
		}
		if !slices.ContainsFunc(kept, func(s coordinator.Survivor) bool { return s.Forcing || !s.Sealed() }) {
			return fmt.Errorf("node %d was restarted, or another force-quorum is running", p.Source)
		}
		if waiting == 0 {
			return nil
		}
		if waiting != told {
			told = waiting
			q.Progress(fmt.Sprintf("waiting until nodes %v have caught up and serve", waiting))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-again.C:
		}
	}
}
