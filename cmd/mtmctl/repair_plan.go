package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm"
)

// repairRounds is how often a plan is made and carried out. One repair can bring the next fault to light, as when a table becomes readable,
// or make the next possible, as when duplicates keep an index from being built.
const repairRounds = 2

// repairPlan is what one round changes, in this order. Roles come first, because definitions and large objects name them.
type repairPlan struct {
	rolesFrom   int // 0: they stay
	definitions []definitionRepair
	tables      []tableRepair
}

func (p repairPlan) changesSomething() bool {
	return p.rolesFrom != 0 || slices.ContainsFunc(p.definitions, definitionRepair.isPossible) ||
		slices.ContainsFunc(p.tables, func(step tableRepair) bool { return step.Error == "" })
}

// inPlace repairs what the last comparison has found, as far as that needs no fresh copy, and compares again.
func (r *repairer) inPlace(ctx context.Context, planTables func(context.Context) ([]tableRepair, error)) (err error) {
	var p repairPlan
	if roles := r.definitions(true); len(roles) > 0 {
		if p.rolesFrom = r.from; r.from == 0 {
			outvoted, split := r.outvoted(roles)
			p.rolesFrom = r.arbiter("the roles", outvoted, split)
		}
	}
	for round, refused := 0, r.result.Refused; round < repairRounds; round, p = round+1, (repairPlan{}) {
		r.result.Refused = slices.Clone(refused)
		if p.definitions, err = r.planDefinitions(ctx); err != nil {
			return err
		}
		if p.tables, err = planTables(ctx); err != nil {
			return err
		}
		safe, err := r.keepKeys(ctx, &p)
		if err != nil {
			return err
		}
		if r.dryRun || !safe {
			r.result.Undone = r.directWrites(ctx, p)
		}
		if r.dryRun || !p.changesSomething() {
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
		if r.from != 0 && len(p.definitions) == 0 { // another round would find the same
			break
		}
	}
	return nil
}

// carryOut asks, takes the steps of a plan, and compares again. It stops with errOvertaken if the plan has become unsafe.
func (r *repairer) carryOut(ctx context.Context, p repairPlan) error {
	question := "Carry out this plan?"
	if r.from != 0 {
		question = fmt.Sprintf("Change the other nodes to match node %d? Their present values are lost.", r.from)
	}
	var undone []directWrite
	if r.showsPlan() {
		undone = r.directWrites(ctx, p)
	}
	if err := r.ask(p, undone, question); err != nil {
		return err
	}
	if !r.yes { // the question may have been open for long
		if err := r.stopFor(r.foresee(ctx, p.tables)); err != nil {
			return err
		}
	}
	if p.rolesFrom != 0 {
		call, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if err := r.conn(p.rolesFrom, mtm.HomeDatabase).Call(call, "repair_roles", nil, nil); err != nil {
			return fmt.Errorf("node %d could not repair the roles: %w", p.rolesFrom, err)
		}
		r.result.record(repairPlan{rolesFrom: p.rolesFrom})
	}
	if err := r.repairDefinitions(ctx, p.definitions); err != nil {
		return err
	}
	r.touched = append(r.touched, r.foreseen...)
	if err := r.repairTables(ctx, p.tables); err != nil {
		return err
	}
	return r.compare(ctx)
}

// directWrite tells that a plan undoes what a node's clients have written on direct connections.
type directWrite struct {
	Node int    `json:"node"`
	Keep string `json:"keep"` // how to keep it instead
}

// directWrites lists the nodes with such writes that a plan changes.
func (r *repairer) directWrites(ctx context.Context, p repairPlan) (all []directWrite) {
	for _, id := range r.ids {
		changed := slices.ContainsFunc(p.tables, func(step tableRepair) bool { return step.Node == id && step.changesRows() }) ||
			slices.ContainsFunc(p.definitions, func(d definitionRepair) bool { return d.Node == id })
		if !changed || !r.faults[id].Bypassed {
			continue
		}
		keep := r.howToSave(id)
		if r.canSpread(ctx, id) {
			keep = fmt.Sprintf("To keep them, make all nodes equal to node %d: mtmctl verify --force --repair-from %[1]d", id)
		}
		all = append(all, directWrite{id, keep})
	}
	return all
}

// canSpread reports whether a repair from node id is known to spread no damage, to break no foreign key, and to need no fresh copy.
func (r *repairer) canSpread(ctx context.Context, id int) bool {
	trial := *r
	trial.from, trial.options.Progress = id, func(string, ...any) {}
	var plan []tableRepair
	for _, t := range r.suspectTables() {
		if t.damaged.Has(mtm.NodeID(id)) {
			return false
		}
		plan = append(plan, tableRepair{tableName: t.tableName, choice: r.choiceFrom(id), damaged: true})
	}
	steps, err := trial.planDefinitions(ctx)
	if err != nil || len(r.ids) < r.configured.Len() || slices.ContainsFunc(steps, definitionRepair.mayNeedCopy) {
		return false
	}
	breaches, err := trial.foresee(ctx, plan)
	return err == nil && len(breaches) == 0
}

// howToSave is the way to keep the data of a node from which the others cannot be repaired.
func (r *repairer) howToSave(id int) string {
	command := "on its machine, run sudo -u postgres pg_dumpall"
	if url := r.direct[id]; url != "" {
		command = "pg_dumpall -d '" + url + "'"
	}
	return fmt.Sprintf("To keep them, save the node's data first, and write them again through a gateway afterwards: %s -f /var/tmp/node%d.sql", command, id)
}
