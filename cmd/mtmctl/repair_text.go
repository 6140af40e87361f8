package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/verify"
)

// repairResult is the last comparison, and what was changed before and after it. With DryRun, nothing was.
type repairResult struct {
	*verify.Result
	RepairFrom       int                `json:"repair_from,omitempty"`
	DryRun           bool               `json:"dry_run"`
	Repairs          []tableRepair      `json:"repairs"`
	Refused          []refusal          `json:"refused,omitempty"`
	IncidentsCleared []int              `json:"incidents_cleared"` // nodes
	IncidentsLeft    []int              `json:"incidents_left"`    // nodes that have had one since the comparison began
	Reinit           []int              `json:"reinit"`            // nodes that need a fresh copy, ascending
	Copied           []int              `json:"copied,omitempty"`  // nodes that have got one
	RolesRepaired    bool               `json:"roles_repaired"`
	Mended           []definitionRepair `json:"mended_definitions,omitempty"`
	Undone           []directWrite      `json:"direct_writes,omitempty"` // that a plan which was not carried out would undo

	faults           map[int]admin.Faults
	rolesFrom, donor int
	byMajority       bool
}

// refusal is something that repair has left as it is.
type refusal struct {
	Subject string `json:"subject"`
	Reason  string `json:"reason"`
	Hint    string `json:"hint"`
}

// record adds steps that were taken, or planned. A step replaces an earlier attempt that has failed and changed nothing.
func (r *repairResult) record(p repairPlan) {
	if p.rolesFrom != 0 {
		r.RolesRepaired, r.rolesFrom = true, p.rolesFrom
	}
	for _, d := range p.definitions {
		r.Mended = append(slices.DeleteFunc(r.Mended, func(old definitionRepair) bool {
			return old.Node == d.Node && old.databaseID == d.databaseID && !old.isPossible()
		}), d)
	}
	for _, step := range p.tables {
		r.Repairs = append(slices.DeleteFunc(r.Repairs, func(old tableRepair) bool {
			return old.isLike(step) && old.Error != "" && !old.changesRows() && !old.busy
		}), step)
	}
}

// isSound reports whether the nodes are equal, and none is left with a table that it should have rebuilt.
func (r repairResult) isSound() bool { return r.Equal && len(r.Reinit) == 0 && !r.isHeldUp() }

// isHeldUp reports whether something was left as it is, until an operator has acted.
func (r repairResult) isHeldUp() bool {
	return len(r.Refused) > 0 || slices.ContainsFunc(r.Repairs, func(step tableRepair) bool { return step.busy }) ||
		slices.ContainsFunc(r.Mended, func(step definitionRepair) bool { return step.busy })
}

// text begins with what was done, or with the plan. A dry run ends with the comparison, which may be long.
func (r repairResult) text(w io.Writer) {
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
	steps := repairPlan{definitions: r.Mended, tables: r.Repairs}
	if r.DryRun {
		steps.rolesFrom = r.rolesFrom
		steps.text(w, true)
		r.restText(w)
		if r.Equal && len(r.Repairs)+len(r.IncidentsCleared) == 0 {
			line("nothing to repair")
		}
		line("")
		r.comparisonText(w, "see the plan")
		line("dry run: nothing was changed")
		return
	}
	steps.text(w, false)
	for _, id := range r.Copied {
		line("node %d has a fresh copy", id)
	}
	r.comparisonText(w, "see below")
	stray := func(d verify.Difference) bool {
		return d.Kind == "role" && d.On[slices.Index(r.Nodes, strconv.Itoa(r.rolesFrom))] == ""
	}
	switch {
	case r.RolesRepaired && slices.ContainsFunc(r.Definitions, stray):
		line("roles were changed to match node %d. A role that it lacks stays: drop that on a direct connection, or repair from its node with --force", r.rolesFrom)
	case r.RolesRepaired && slices.ContainsFunc(r.Definitions, verify.Difference.OfRoles):
		line("roles were changed to match node %d, but mtmd's role keeps its attributes, and a node of release 0.6.0 its comments: change those on a direct connection to template1", r.rolesFrom)
	case r.RolesRepaired:
		line("roles were changed to match node %d", r.rolesFrom)
	}
	r.restText(w)
}

// comparisonText has instead in place of the advice to run the repair.
func (r repairResult) comparisonText(w io.Writer, instead string) {
	shown := *r.Result
	shown.Findings = slices.Clone(shown.Findings)
	for i, f := range shown.Findings {
		if f.Table != "" && strings.HasPrefix(f.Repair, verify.RunRepair) && r.byMajority {
			shown.Findings[i].Repair = instead
		}
	}
	verifyText(w, &shown)
}

// restText has what is not repaired in place, and what becomes of the incidents.
func (r repairResult) restText(w io.Writer) {
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
	for _, x := range r.Refused {
		line("not repaired: %s: %s", x.Subject, x.Reason)
		line("  hint: %s", x.Hint)
	}
	for _, id := range r.Reinit {
		switch {
		case r.donor == 0:
			line("node %d: it needs a fresh copy, and gets one when the rest is repaired", id)
		case r.DryRun && r.byMajority:
			line("node %d: to get a fresh copy of node %d, because it cannot be repaired in place", id, r.donor)
		default:
			line("node %d: its definitions or tables cannot be repaired in place: run mtmctl reinit %[1]d --donor %d%s", id, r.donor, discardFlag(r.faults[id].Bypassed))
		}
	}
	directWritesText(w, r.Undone)
	cleared := "its incidents are cleared"
	if r.DryRun {
		cleared = "its incidents would be cleared"
	}
	for _, id := range r.IncidentsCleared {
		line("node %d: %s", id, cleared)
	}
	for _, id := range r.IncidentsLeft {
		line("node %d: it has had another incident during the comparison: stop any client that bypasses its gateway, and repeat the command", id)
	}
}

func directWritesText(w io.Writer, undone []directWrite) {
	for _, d := range undone {
		_, _ = fmt.Fprintf(w, "node %d: writes have bypassed its gateway, and the repair will undo them\n", d.Node)
		_, _ = fmt.Fprintf(w, "  %s\n", d.Keep)
	}
}

func (p repairPlan) text(w io.Writer, planned bool) {
	if p.rolesFrom != 0 {
		_, _ = fmt.Fprintf(w, "roles would be changed to match node %d\n", p.rolesFrom)
	}
	for _, d := range p.definitions {
		d.text(w, planned)
	}
	repairsText(w, p.tables, planned)
}

func (d definitionRepair) text(w io.Writer, planned bool) {
	line := func(subject, what string) {
		_, _ = fmt.Fprintf(w, "node %d, %s%s: %s\n", d.Node, subject, inDatabase(d.Database), what)
	}
	if d.Error != "" {
		line("definitions", "not repaired: "+d.Error)
		return
	}
	for _, o := range d.Objects {
		if planned {
			line(o.Object, "to "+o.Action)
		} else {
			line(o.Object, map[string]string{"create": "created", "change": "changed", "drop": "dropped"}[o.Action])
		}
	}
	for _, object := range d.Left {
		if d.mayNeedCopy() {
			line(object, "cannot be repaired in place")
		}
	}
}

func repairsText(w io.Writer, repairs []tableRepair, planned bool) {
	for _, t := range repairs {
		format := "node %d, table %s: %d inserted, %d updated, %d deleted\n"
		if planned {
			format = "node %d, table %s: %d to insert, %d to update, %d to delete, to rebuild\n"
		} else if t.Rebuilt {
			format = "node %d, table %s: %d inserted, %d updated, %d deleted, rebuilt\n"
		}
		if t.Error == "" || t.changesRows() {
			_, _ = fmt.Fprintf(w, format, t.Node, t.tableName, t.Inserted, t.Updated, t.Deleted)
		}
		if t.Error != "" {
			_, _ = fmt.Fprintf(w, "node %d, table %s: not repaired: %s\n", t.Node, t.tableName, t.Error)
		}
	}
}
