package reinit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	ctl "mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/members/membership"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/logrep/initcopy"
)

// nodeState is what the process is doing.
type nodeState struct {
	phase   ctl.CopyPhase
	problem string
	status  *coordinator.Status // nil: no state machine runs
}

// service implements ctl.Reiniter.
type service struct {
	sup   *Supervisor
	state func() (nodeState, error)
}

// Register adds the gRPC services Reinit and Rehearsal to the peer port of a daemon. status is that of its state machine, or nil.
func (sup *Supervisor) Register(s *grpc.Server, stored *store.Store, status func() *coordinator.Status, members *membership.Manager) {
	ctl.RegisterRehearsal(s, rehearsals{sup: sup, members: members})
	ctl.RegisterReinit(s, service{sup: sup, state: func() (nodeState, error) {
		cluster, err := stored.LoadCluster()
		now := nodeState{phase: ctl.CopyMember, status: status()}
		switch {
		case cluster == nil:
			now.phase = ctl.CopyWaiting
		case cluster.Seed != nil, now.status != nil && now.status.Joining && !now.status.Truncated:
			now.phase = ctl.CopyJoining
		}
		return now, err
	}})
}

// InspectCopy implements ctl.Reiniter.
func (s service) InspectCopy(ctx context.Context, req ctl.InspectRequest) (ctl.CopyState, error) {
	notify(s.sup.asked)
	now, err := s.state()
	if err != nil {
		return ctl.CopyState{}, err
	}
	if now.phase == ctl.CopyDiscarding || s.sup.hasOrder() {
		return ctl.CopyState{Phase: ctl.CopyDiscarding, Problem: now.problem}, nil
	}
	state := s.sup.inspect(ctx, req)
	if req.Nodes > 0 && state.SystemIdentifier != "" {
		state.Checks = append(state.Checks, s.sup.checkOwnData(ctx, req.DiscardLocalData, req.DiscardDirectWrites))
	}
	state.Phase, state.Problem = now.phase, now.problem
	return state, nil
}

// DiscardCopy implements ctl.Reiniter. It repeats the checks that protect data, whatever mtmctl has seen.
func (s service) DiscardCopy(ctx context.Context, req ctl.DiscardRequest) error {
	if !ctl.FromOperator(ctx) {
		return errors.New("only the admin certificate may discard a node's copy")
	}
	sup := s.sup
	notify(sup.asked)
	sup.ordering.Lock()
	defer sup.ordering.Unlock()
	now, err := s.state()
	if err != nil || now.phase == ctl.CopyDiscarding || sup.hasOrder() {
		return err
	}
	if err := mayDiscard(now.status, req.Generation); err != nil {
		return err
	}
	state := sup.inspect(ctx, ctl.InspectRequest{})
	state.Checks = append(state.Checks, sup.checkOwnData(ctx, req.DiscardLocalData, req.DiscardDirectWrites))
	if at := slices.IndexFunc(state.Checks, ctl.Check.Fatal); at >= 0 {
		return fmt.Errorf("%s: %s", state.Checks[at].Name, state.Checks[at].Detail)
	}
	if state.SystemIdentifier != req.SystemIdentifier {
		return errors.New("its PostgreSQL is not the server that was inspected")
	}
	target, err := initcopy.NewTarget(ctx, sup.cfg.Postgres)
	if err == nil {
		err = target.PrepareBlank(ctx, req.Locale)
	}
	if err != nil {
		return fmt.Errorf("create a database with the cluster's encoding and locale: %w", err)
	}
	return sup.saveOrder(order{SystemIdentifier: state.SystemIdentifier, Database: state.Database})
}

// mayDiscard refuses if the node may hold commits that the others, online without it in generation without, lack.
func mayDiscard(s *coordinator.Status, without uint64) error {
	switch {
	case without == 0:
		return errors.New("the request names no generation in which the other nodes are online")
	case s == nil:
		return nil
	case s.Status == mtm.StatusOnline:
		return fmt.Errorf("node %d is online in %v", s.ID, s.Generation)
	case s.Status != mtm.StatusDisabled && s.Generation.Members.Has(s.ID) && s.Generation.Num >= without:
		return fmt.Errorf("node %d is a member of %v, which is not older than generation %d of the other nodes", s.ID, s.Generation, without)
	}
	return nil
}
