package repairer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm/admin/verify"
	"mtm/internal/mtm"
)

// repairRounds is how often a plan is made and carried out. One repair can bring the next fault to light, as when a table becomes readable,
// or make the next possible, as when duplicates keep an index from being built.
const repairRounds = 2

// Plan is what one round changes, in this order. Roles come first, because definitions and large objects name them.
type Plan struct {
	RolesFrom   int // 0: they stay
	Definitions []DefinitionRepair
	Tables      []TableRepair
}

func (p Plan) changesSomething() bool {
	return p.RolesFrom != 0 || slices.ContainsFunc(p.Definitions, DefinitionRepair.isPossible) ||
		slices.ContainsFunc(p.Tables, func(step TableRepair) bool { return step.Error == "" })
}

// inPlace repairs what the last comparison has found, as far as that needs no fresh copy, and compares again.
func (r *repairer) inPlace(ctx context.Context, planTables func(context.Context) ([]TableRepair, error)) (err error) {
	for round, refused := 0, r.result.Refused; round < repairRounds; round++ {
		var p Plan
		r.result.Refused = slices.Clone(refused)
		p.RolesFrom = r.planRoles()
		if round > 0 && !slices.ContainsFunc(r.result.Definitions, verify.Difference.OfGrantors) { // a mended privilege may have another grantor
			p.RolesFrom = 0
		}
		if p.Definitions, err = r.planDefinitions(ctx); err != nil {
			return err
		}
		if p.Tables, err = planTables(ctx); err != nil {
			return err
		}
		safe, err := r.keepKeys(ctx, &p)
		if err != nil {
			return err
		}
		if r.DryRun || !safe {
			r.result.Undone = r.directWrites(ctx, p)
		}
		if r.DryRun || !p.changesSomething() {
			r.result.record(p)
			break
		} else if !safe {
			break
		}
		if err := r.carryOut(ctx, p); errors.Is(err, errOvertaken) {
			break
		} else if err != nil {
			return err
		}
		if r.From != 0 && len(p.Definitions) == 0 { // another round would find the same
			break
		}
	}
	return nil
}

// carryOut asks, takes the steps of a plan, and compares again. It stops with errOvertaken if the plan has become unsafe.
func (r *repairer) carryOut(ctx context.Context, p Plan) error {
	question := "Carry out this plan?"
	if r.From != 0 {
		question = fmt.Sprintf("Change the other nodes to match node %d? Their present values are lost.", r.From)
	}
	var undone []DirectWrite
	if !r.HidesPlan {
		undone = r.directWrites(ctx, p)
	}
	if err := r.Confirm(Proposal{Comparison: r.result.Result, Plan: p, Undone: undone, Question: question}); err != nil {
		return err
	}
	if !r.Unattended { // the question may have been open for long
		if err := r.stopFor(r.foresee(ctx, p.Tables)); err != nil {
			return err
		}
	}
	if p.RolesFrom != 0 {
		call, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := r.conn(p.RolesFrom, mtm.HomeDatabase).Call(call, "repair_roles", nil, nil); err != nil {
			return fmt.Errorf("node %d could not repair the roles: %w", p.RolesFrom, err)
		}
		r.result.record(Plan{RolesFrom: p.RolesFrom})
	}
	if err := r.repairDefinitions(ctx, p.Definitions); err != nil {
		return err
	}
	r.touched = append(r.touched, r.foreseen...)
	if err := r.repairTables(ctx, p.Tables); err != nil {
		return err
	}
	return r.compare(ctx)
}

// DirectWrite tells that a plan undoes what a node's clients have written on direct connections.
type DirectWrite struct {
	Node int    `json:"node"`
	Keep string `json:"keep"` // how to keep it instead
}

// directWrites lists the nodes with such writes that a plan changes.
func (r *repairer) directWrites(ctx context.Context, p Plan) (all []DirectWrite) {
	for _, id := range r.IDs {
		changed := slices.ContainsFunc(p.Tables, func(step TableRepair) bool { return step.Node == id && step.ChangesRows() }) ||
			slices.ContainsFunc(p.Definitions, func(d DefinitionRepair) bool { return d.Node == id })
		if !changed || !r.result.Faults[id].Bypassed {
			continue
		}
		keep := r.howToSave(id)
		if r.canSpread(ctx, id) {
			keep = fmt.Sprintf("To keep them, make all nodes equal to node %d: mtmctl verify --force --repair-from %[1]d", id)
		}
		all = append(all, DirectWrite{id, keep})
	}
	return all
}

// canSpread reports whether a repair from node id is known to spread no damage, to break no foreign key, and to need no fresh copy.
func (r *repairer) canSpread(ctx context.Context, id int) bool {
	trial := *r
	trial.From, trial.Compare.Progress = id, func(string, ...any) {}
	var plan []TableRepair
	for _, t := range r.suspectTables() {
		if t.damaged.Has(mtm.NodeID(id)) {
			return false
		}
		plan = append(plan, TableRepair{TableName: t.TableName, vote: t.wonBy(id), damaged: true})
	}
	steps, err := trial.planDefinitions(ctx)
	if err != nil || len(r.IDs) < r.Configured.Len() || slices.ContainsFunc(steps, DefinitionRepair.MayNeedCopy) {
		return false
	}
	breaches, err := trial.foresee(ctx, plan)
	return err == nil && len(breaches) == 0
}

// howToSave is the way to keep the data of a node from which the others cannot be repaired.
func (r *repairer) howToSave(id int) string {
	command := "on its machine, run sudo -u postgres pg_dumpall"
	if url := r.Direct[id]; url != "" {
		command = "pg_dumpall -d '" + url + "'"
	}
	return fmt.Sprintf("To keep them, save the node's data first, and write them again through a gateway afterwards: %s -f /var/tmp/node%d.sql", command, id)
}
