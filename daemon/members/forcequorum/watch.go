package forcequorum

import (
	"context"
	"sync"
	"time"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/referee"
)

// This file asks other nodes whether a quorum was forced without this one. Their heartbeats tell that too, but need a link in both
// directions, which may come after two lost nodes have found each other, or never if this node's ID has another address by now.

const (
	askWait    = 2 * time.Second
	watchEvery = 5 * time.Second
)

// CheckAtStart asks the other nodes and, if this one goes on alone, the referee. It waits for askWait at most. Call it before the event
// loop runs, so that the state machine hears the answers before it has a lease.
func (s *Service) CheckAtStart(ctx context.Context, status coordinator.Status) {
	var asking sync.WaitGroup
	if status.Generation.Sole() && status.Generation.Members.Has(s.cfg.NodeID) {
		asking.Go(func() { s.askReferee(ctx) })
	}
	s.check(ctx, status)
	asking.Wait()
}

// Run asks the configured nodes without a link now and then, until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	return retry.Every(ctx, watchEvery, func() {
		if status := s.cfg.Core.Status(); status != nil {
			s.check(ctx, *status)
		}
	})
}

func (s *Service) check(ctx context.Context, status coordinator.Status) {
	if status.Dropped {
		return
	}
	for _, a := range s.askAll(ctx, status.Generation.Configured.Minus(status.Connected)) {
		if a.err == nil && mtm.Epoch(a.Generation.Num) > mtm.Epoch(status.Generation.Num) {
			s.cfg.Core.Post(coordinator.LaterEpoch{Gen: a.Generation})
		}
	}
}

// askReferee does nothing if the referee does not answer: a node with a grant needs none.
func (s *Service) askReferee(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	cfg, err := s.cfg.RefereeConfig()
	if err != nil || cfg.Addr == "" {
		return
	}
	if answer, err := referee.Probe(ctx, cfg, s.cfg.NodeID); err == nil {
		s.cfg.Core.Post(coordinator.RefereeSaid{Answer: answer})
	}
}

type answer struct {
	admin.Standing
	id  mtm.NodeID
	err error
}

// askAll asks the other ones of nodes at once.
func (s *Service) askAll(ctx context.Context, nodes mtm.NodeSet) []answer {
	return admin.Each(nodes.Without(s.cfg.NodeID), func(id mtm.NodeID) answer {
		standing, err := s.ask(ctx, id)
		return answer{Standing: standing, id: id, err: err}
	})
}

func (s *Service) ask(ctx context.Context, id mtm.NodeID) (admin.Standing, error) {
	cluster, err := s.cfg.Cluster()
	if err != nil || cluster == nil {
		return admin.Standing{}, err
	}
	dial := func(id mtm.NodeID) (*admin.Conn, error) { return s.cfg.Dial(cluster, id) }
	return admin.Ask(ctx, dial, id, askWait, func(ctx context.Context, conn *admin.Conn) (admin.Standing, error) { return conn.Standing(ctx) })
}
