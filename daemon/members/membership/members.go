package membership

import (
	"context"
	"fmt"
	"time"

	"mtm/coordinator"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

// This file is about changes of the configured nodes.

// DropRequest is what drop_node is told.
type DropRequest struct {
	Drop mtm.NodeID `json:"drop"`
}

// DropAnswer is what drop_node answers.
type DropAnswer struct {
	Dropped    int    `json:"dropped"`
	GenNum     uint64 `json:"gen_num"`
	Configured []int  `json:"gen_configured"`
}

// dropWait is how long a drop may take: an election, and that all that remain are online in it.
const dropWait = 30 * time.Second

// DropNode has another node, dead or alive, configured no more. It returns when the nodes that remain serve without it.
func (mgr *Manager) DropNode(ctx context.Context, id mtm.NodeID) (DropAnswer, error) {
	r := mgr.roster.Load()
	if r == nil || r.status() == nil {
		return DropAnswer{}, fmt.Errorf("node %d is not part of a running cluster", mgr.cfg.NodeID)
	}
	if s := r.status(); !s.Generation.Configured.Has(id) && r.now.Load().Awaits(id) {
		return DropAnswer{Dropped: int(id), GenNum: s.Generation.Num, Configured: store.Numbers(s.Generation.Configured)}, r.forget(id)
	}
	if err := mayDrop(*r.status(), id); err != nil {
		return DropAnswer{}, err
	}
	if err := r.noteJoined(r.status().Generation); err != nil {
		return DropAnswer{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, dropWait)
	defer cancel()
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	mgr.cfg.Log.Info("dropping a node", logkey.Node, id)
	mgr.cfg.Core.Post(coordinator.DropNode{Node: id})
	for {
		s := *r.status()
		if !s.Generation.Configured.Has(id) && s.Status == mtm.StatusOnline && s.Online == s.Generation.Members {
			return DropAnswer{Dropped: int(id), GenNum: s.Generation.Num, Configured: store.Numbers(s.Generation.Configured)}, nil
		}
		select {
		case <-ctx.Done():
			mgr.cfg.Core.Post(coordinator.DropNode{})
			return DropAnswer{}, fmt.Errorf("node %d was not dropped within %v: node %d is %s in %v, and nodes %v are online; try again when all other nodes are online",
				id, dropWait, mgr.cfg.NodeID, s.Status, s.Generation, s.Online)
		case <-again.C:
		}
	}
}

// mayDrop says why a drop cannot even be tried.
func mayDrop(s coordinator.Status, id mtm.NodeID) error {
	rest := s.Generation.Configured.Without(id)
	switch {
	case !s.Generation.Configured.Has(id):
		return fmt.Errorf("there is no node %d: the cluster has nodes %v", id, s.Generation.Configured)
	case id == s.ID:
		return fmt.Errorf("node %d cannot drop itself: use another node", id)
	case s.Status != mtm.StatusOnline && s.Status != mtm.StatusIsolated:
		return fmt.Errorf("node %d is %s: use an online node", s.ID, s.Status)
	case !s.Online.Without(id).IsMajorityOf(rest):
		return fmt.Errorf("only nodes %v are online: no majority of the remaining nodes %v", s.Online.Without(id), rest)
	}
	return nil
}
