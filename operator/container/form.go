package container

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/internal/mtm"
	"mtm/internal/process/durable"
	"mtm/internal/process/retry"
	"mtm/operator/runbook"
)

const (
	lookEvery = time.Second
	askWait   = 10 * time.Second
	copyWait  = 24 * time.Hour // for each phase
	joinWait  = 2 * time.Minute
	// failedPause follows a copy that has failed: each costs the donor a snapshot.
	failedPause = 10 * time.Second
)

var taskForm = retry.Task{Failure: "the cluster is not complete", Level: slog.LevelWarn}

// standing is what matters of a node's status.
type standing struct {
	Status     mtm.Status `json:"status"`
	Connected  []int      `json:"connected"`
	Online     []int      `json:"gen_members_online"`
	Configured []int      `json:"gen_configured"` // empty: it runs in no cluster, or not yet
	Joining    bool       `json:"joining"`
}

// withNodes gives work all listed nodes, with new connections: a name may have another address by now. It logs the error.
func (n *node) withNodes(ctx context.Context, work func(self admin.Node, others []admin.Node) error) {
	if err := n.dialNodes(work); err == nil {
		taskForm.Succeeded(n.log)
	} else if ctx.Err() == nil {
		taskForm.Failed(n.log, err)
	}
}

func (n *node) dialNodes(work func(self admin.Node, others []admin.Node) error) error {
	if err := n.refreshNodes(); err != nil {
		return err
	}
	var self admin.Node
	var others []admin.Node
	for _, listed := range n.nodes {
		conn, err := admin.Dial(listed.Peer, listed.ID, n.certs)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		if listed.Admin = conn; listed.ID == n.self.ID {
			self = listed
		} else {
			others = append(others, listed)
		}
	}
	return work(self, others)
}

func (n *node) isFirst() bool { return n.self.ID == n.nodes[0].ID }

// awaitOthers reports whether this node, which is empty, is to create the cluster. The lowest waits until it knows.
func (n *node) awaitOthers(ctx context.Context) (creates bool, _ error) {
	for known := !n.isFirst(); !known; {
		n.withNodes(ctx, func(_ admin.Node, others []admin.Node) (err error) {
			creates, err = allEmpty(ctx, others)
			creates, known = creates && n.isFirst(), err == nil // the list may have changed
			return err
		})
		if !known && retry.Pause(ctx, lookEvery) != nil {
			return false, ctx.Err()
		}
	}
	return creates, nil
}

// allEmpty reports whether none of the nodes belongs to a cluster. With an error that is not known.
func allEmpty(ctx context.Context, nodes []admin.Node) (bool, error) {
	var unknown error
	for _, other := range nodes {
		switch state, err := inspect(ctx, other); {
		case errors.Is(err, admin.ErrNotReachable):
			unknown = errors.Join(unknown, fmt.Errorf("waiting for node %d (%s), which may have the cluster's data", other.ID, other.Peer))
		case err != nil:
			unknown = errors.Join(unknown, fmt.Errorf("node %d: %w", other.ID, err))
		case state.Phase != admin.CopyWaiting:
			return false, nil
		case !state.Blank:
			unknown = errors.Join(unknown, notBlank(other, state))
		}
	}
	return unknown == nil, unknown
}

func notBlank(n admin.Node, state admin.CopyState) error {
	if !state.Exists {
		return fmt.Errorf("waiting for the PostgreSQL of node %d", n.ID)
	}
	return fmt.Errorf("node %d has data, and is in no cluster: only the lowest node can bring data. Empty its volume, or give it the lowest ID", n.ID)
}

func inspect(ctx context.Context, n admin.Node) (admin.CopyState, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	return n.Admin.InspectCopy(ctx, admin.InspectRequest{})
}

func statusOf(ctx context.Context, n admin.Node) (s standing, err error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	err = n.Admin.Call(ctx, "status", nil, &s)
	return s, err
}

// form does this node's part in completing the cluster, until ctx ends. It calls stop with a behindError.
func (n *node) form(ctx context.Context, stop context.CancelCauseFunc) {
	_ = retry.Every(ctx, lookEvery, func() {
		n.withNodes(ctx, func(self admin.Node, others []admin.Node) error {
			own, err := statusOf(ctx, self)
			if err == nil && len(own.Configured) == 0 {
				if target := skipTarget(ctx, self); target != 0 {
					stop(behindError{target})
					return nil
				}
			}
			switch {
			case err != nil:
				return fmt.Errorf("waiting for this node to answer at its address in MTM_NODES: %w", err)
			case len(own.Configured) == 0 && n.isFirst():
				return n.create(ctx, self, others)
			case own.Status != mtm.StatusOnline || len(own.Online) == 0 || slices.Min(own.Online) != self.ID:
				return nil
			case n.has(foundingMark):
				return n.replicateAll(ctx, self)
			}
			for _, other := range others {
				if !slices.Contains(own.Connected, other.ID) || !slices.Contains(own.Configured, other.ID) {
					err = errors.Join(err, n.admit(ctx, other, append(slices.DeleteFunc(slices.Clone(others), func(o admin.Node) bool { return o.ID == other.ID }), self)))
				}
			}
			return err
		})
	})
}

// create makes a cluster of this node alone, if there is none.
func (n *node) create(ctx context.Context, self admin.Node, others []admin.Node) error {
	if own, err := inspect(ctx, self); err != nil || own.Phase != admin.CopyWaiting || !own.Exists {
		return err
	}
	if none, err := allEmpty(ctx, others); !none {
		return err
	}
	alone := []admin.Node{self}
	checks, err := lifecycle.PrecheckAll(ctx, n.cluster, alone)
	for i := range checks { // it wants two nodes, and the second is about to come
		checks[i].Checks = slices.DeleteFunc(checks[i].Checks, func(c admin.Check) bool { return c.Name == "referee" && len(others) == 1 })
	}
	if failed := lifecycle.Failed(checks); failed != "" {
		return fmt.Errorf("%w:\n%s", err, failed)
	}
	n.log.Info("creating the cluster", "cluster", n.cluster)
	if err := durable.Replace(filepath.Join(n.data, foundingMark), nil); err != nil {
		return err
	}
	if err := lifecycle.InitRouted(ctx, n.cluster, alone, n.route); err != nil {
		return err
	}
	return n.replicateAll(ctx, self)
}

func (n *node) replicateAll(ctx context.Context, self admin.Node) error {
	plan, err := lifecycle.PlanAll(ctx, []admin.Node{self})
	if err == nil {
		err = lifecycle.ReplicateAll(ctx, self, plan, func(name string) { n.log.Info("replicating a database", "database", name) })
	}
	if err != nil {
		return err
	}
	return n.unmark(foundingMark)
}

// admit gives an empty node a copy, whether it is new or has lost its volume. It leaves any other alone.
func (n *node) admit(ctx context.Context, fresh admin.Node, members []admin.Node) error {
	if says, err := statusOf(ctx, fresh); err != nil || len(says.Configured) > 0 && (!says.Joining || slices.Contains(says.Configured, fresh.ID)) {
		return nil // it is away, on its way back, or dropped
	}
	switch state, err := inspect(ctx, fresh); {
	case err != nil:
		return fmt.Errorf("node %d: %w", fresh.ID, err)
	case state.Phase == admin.CopyUnusable:
		return fmt.Errorf("node %d cannot use its volume: %s", fresh.ID, state.Problem)
	case state.Phase == admin.CopyWaiting && !state.Blank:
		return notBlank(fresh, state)
	case state.Phase != admin.CopyWaiting && state.Phase != admin.CopyJoining:
		return nil
	case state.Database != n.database || !slices.Contains(state.Roles, n.user):
		return fmt.Errorf("node %d needs POSTGRES_DB=%s and POSTGRES_USER=%s: start it with those, and an empty volume", fresh.ID, n.database, n.user)
	case state.Phase == admin.CopyWaiting:
		if err := askToSkip(ctx, fresh, members); err != nil {
			return fmt.Errorf("waiting for node %d: %w", fresh.ID, err)
		}
	}
	plan, err := runbook.PlanReinit(ctx, fresh, members, runbook.ReinitOptions{})
	switch {
	case err != nil:
		return fmt.Errorf("node %d cannot be added: %w\n%s", fresh.ID, err, lifecycle.Failed(plan.Nodes))
	case plan.Discard:
		return fmt.Errorf("node %d has another locale or other data than the cluster: give it the same variables and an empty volume, or run mtmctl reinit", fresh.ID)
	}
	if err := n.add(ctx, fresh, plan); err != nil {
		n.log.Warn("the node is not a member yet", "node", fresh.ID, "error", err)
		_ = retry.Pause(ctx, failedPause)
	}
	return nil
}

// add carries out a plan. It waits only joinWait for a node that has its copy: that joins by itself, unless it is lost, and others wait for theirs.
func (n *node) add(ctx context.Context, fresh admin.Node, plan runbook.ReinitPlan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	limit, phase := time.AfterFunc(joinWait, cancel), ""
	defer limit.Stop()
	if plan.Copy {
		n.log.Info("adding a node", "node", fresh.ID)
		limit.Reset(copyWait)
	}
	options := runbook.ReinitOptions{Report: func(line string) { n.log.Info(line) }}
	options.Progress = func(p admin.AddProgress) {
		if p.Phase == phase {
			return
		}
		n.log.Info(admin.ProgressLine(p), "node", fresh.ID)
		if phase = p.Phase; phase == "joining" || phase == "catching up" {
			limit.Reset(joinWait)
		} else {
			limit.Reset(copyWait)
		}
	}
	return runbook.Reinit(ctx, fresh, plan, options)
}
