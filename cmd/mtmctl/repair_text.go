package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"mtm/admin/verify"
	"mtm/operator/repairer"
)

// repairText begins with what was done, or with the plan. A dry run ends with the comparison, which may be long.
func repairText(w io.Writer, r repairer.Report) {
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
	steps := repairer.Plan{Definitions: r.Mended, Tables: r.Repairs}
	if r.DryRun {
		steps.RolesFrom = r.RolesFrom
		repairPlanText(w, steps, true)
		restText(w, r)
		if r.Equal && len(r.Repairs)+len(r.IncidentsCleared) == 0 {
			line("nothing to repair")
		}
		line("")
		comparisonText(w, r, "see the plan")
		line("dry run: nothing was changed")
		return
	}
	repairPlanText(w, steps, false)
	for _, id := range r.Copied {
		line("node %d has a fresh copy", id)
	}
	comparisonText(w, r, "see below")
	stray := func(d verify.Difference) bool {
		return d.Kind == verify.KindRole && d.On[slices.Index(r.Nodes, strconv.Itoa(r.RolesFrom))] == ""
	}
	switch {
	case r.RolesRepaired && slices.ContainsFunc(r.Definitions, stray):
		line("roles were changed to match node %d. A role that it lacks stays: drop that on a direct connection, or repair from its node with --force", r.RolesFrom)
	case r.RolesRepaired && slices.ContainsFunc(r.Definitions, verify.Difference.OfRoles):
		line("roles were changed to match node %d, but mtmd's role keeps its attributes: change them on a direct connection to template1", r.RolesFrom)
	case r.RolesRepaired:
		line("roles were changed to match node %d", r.RolesFrom)
	}
	restText(w, r)
}

// comparisonText has instead in place of the advice to run the repair.
func comparisonText(w io.Writer, r repairer.Report, instead string) {
	shown := *r.Result
	shown.Findings = slices.Clone(shown.Findings)
	for i, f := range shown.Findings {
		if f.Table != "" && strings.HasPrefix(f.Repair, verify.RunRepair) && r.ByMajority {
			shown.Findings[i].Repair = instead
		}
	}
	verifyText(w, &shown)
}

// restText has what is not repaired in place, and what becomes of the incidents.
func restText(w io.Writer, r repairer.Report) {
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
	for _, x := range r.Refused {
		line("not repaired: %s: %s", x.Subject, x.Reason)
		line("  hint: %s", x.Hint)
	}
	for _, id := range r.Reinit {
		switch {
		case r.Donor == 0:
			line("node %d: it needs a fresh copy, and gets one when the rest is repaired", id)
		case r.DryRun && r.ByMajority:
			line("node %d: to get a fresh copy of node %d, because it cannot be repaired in place", id, r.Donor)
		default:
			line("node %d: its definitions or tables cannot be repaired in place: run mtmctl reinit %[1]d --donor %d%s", id, r.Donor, repairer.DiscardFlag(r.Faults[id].Bypassed))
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

func directWritesText(w io.Writer, undone []repairer.DirectWrite) {
	for _, d := range undone {
		_, _ = fmt.Fprintf(w, "node %d: writes have bypassed its gateway, and the repair will undo them\n", d.Node)
		_, _ = fmt.Fprintf(w, "  %s\n", d.Keep)
	}
}

func repairPlanText(w io.Writer, p repairer.Plan, planned bool) {
	if p.RolesFrom != 0 {
		_, _ = fmt.Fprintf(w, "roles would be changed to match node %d\n", p.RolesFrom)
	}
	for _, d := range p.Definitions {
		definitionRepairText(w, d, planned)
	}
	repairsText(w, p.Tables, planned)
}

func definitionRepairText(w io.Writer, d repairer.DefinitionRepair, planned bool) {
	line := func(subject, what string) {
		_, _ = fmt.Fprintf(w, "node %d, %s%s: %s\n", d.Node, subject, verify.InDatabase(d.Database), what)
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
		if d.MayNeedCopy() {
			line(object, "cannot be repaired in place")
		}
	}
}

func repairsText(w io.Writer, repairs []repairer.TableRepair, planned bool) {
	for _, t := range repairs {
		format := "node %d, table %s: %d inserted, %d updated, %d deleted\n"
		if planned {
			format = "node %d, table %s: %d to insert, %d to update, %d to delete, to rebuild\n"
		} else if t.Rebuilt {
			format = "node %d, table %s: %d inserted, %d updated, %d deleted, rebuilt\n"
		}
		if t.Error == "" || t.ChangesRows() {
			_, _ = fmt.Fprintf(w, format, t.Node, t.TableName, t.Inserted, t.Updated, t.Deleted)
		}
		if t.Error != "" {
			_, _ = fmt.Fprintf(w, "node %d, table %s: not repaired: %s\n", t.Node, t.TableName, t.Error)
		}
	}
}
