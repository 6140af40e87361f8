package membership

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"mtm/internal/pg/hidden"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// This file fills the databases beside the home: all of them for a new node, or one that is being added to the cluster. An interrupted
// copy of such a database begins anew.

// FillDatabase implements databases.Config.Fill.
func (mgr *Manager) FillDatabase(ctx context.Context, order schema.DatabaseOrder) error {
	donor, err := mgr.Dial(order.Origin)
	if err != nil {
		return err
	}
	defer func() { _ = donor.Close() }()
	a := &adder{mgr: mgr, donor: donor, tell: func(AddProgress) error { return nil }}
	if a.target, err = initcopy.NewTarget(ctx, mgr.cfg.Postgres); err != nil {
		return err
	}
	defer a.release(ctx, donor)
	return a.fill(ctx, CopyRequest{NodeID: mgr.cfg.NodeID, previousFlags: allPreviousFlags, Deals: true, Only: order.Name, Database: order.ID}, a.loadOthers)
}

// checkOthers fails before anything is copied if one of them could not get its name.
func (a *adder) checkOthers(ctx context.Context) error {
	for _, o := range a.start.Others {
		if err := a.mgr.cfg.CheckReplaceable(ctx, o.Name); err != nil {
			return err
		}
	}
	return nil
}

func (a *adder) loadOthers(ctx context.Context) error {
	for _, o := range a.start.Others {
		if err := a.other(o, a.target.Beside(hidden.Database(hidden.New, o.ID))).loadOther(ctx, o.Properties); err != nil {
			return fmt.Errorf("database %q: %w", o.Name, err)
		}
	}
	return nil
}

// other returns an adder that copies one database of a's snapshot into target.
func (a *adder) other(o otherStart, target *initcopy.Target) *adder {
	other := &adder{
		mgr: a.mgr, req: a.req, donor: a.donor, tell: a.tell, database: o.ID, said: AddProgress{Donor: a.said.Donor, Database: o.Name},
		target: target, start: a.start,
	}
	other.start.What, other.start.Adaptations, other.start.Others = o.What, o.Adaptations, nil
	return other
}

func (a *adder) loadOther(ctx context.Context, p initcopy.Properties) error {
	pre, post, err := a.sections(ctx)
	if err != nil {
		return err
	}
	if err := a.target.CreateAnew(ctx, a.start.What, p); err != nil {
		return err
	}
	if err := a.define(ctx, pre, post); err != nil {
		return err
	}
	return a.loadDefined(ctx, func() error { return nil })
}

// listOthers enters them in the copy of the home. They get their names when the node first starts.
func (a *adder) listOthers(ctx context.Context, conn *pgx.Conn) error {
	for _, o := range a.start.Others {
		if err := schema.ListCopy(ctx, conn, o.ID, o.Name); err != nil {
			return fmt.Errorf("database %q: %w", o.Name, err)
		}
	}
	return nil
}
