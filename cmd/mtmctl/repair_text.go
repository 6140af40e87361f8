package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/verify"
)

// repairResult is the last comparison, and what was changed before and after it. With DryRun, nothing was.
type repairResult struct {
	*verify.Result
	RepairFrom       int           `json:"repair_from,omitempty"`
	DryRun           bool          `json:"dry_run"`
	Repairs          []tableRepair `json:"repairs"`
	Refused          []refusal     `json:"refused,omitempty"`
	IncidentsCleared []int         `json:"incidents_cleared"` // nodes
	IncidentsLeft    []int         `json:"incidents_left"`    // nodes that have had one since the comparison began
	Reinit           []int         `json:"reinit"`            // nodes that need a fresh copy, ascending
	Copied           []int         `json:"copied,omitempty"`  // nodes that have got one
	RolesRepaired    bool          `json:"roles_repaired"`

	rolesFrom, donor int
	byMajority       bool
}

// refusal is something that repair has left as it is.
type refusal struct {
	Subject string `json:"subject"`
	Reason  string `json:"reason"`
	Hint    string `json:"hint"`
}

// isSound reports whether the nodes are equal, and none is left with a table that it should have rebuilt.
func (r repairResult) isSound() bool { return r.Equal && len(r.Reinit) == 0 && !r.isHeldUp() }

// isHeldUp reports whether something was left as it is, until an operator has acted.
func (r repairResult) isHeldUp() bool {
	return len(r.Refused) > 0 || slices.ContainsFunc(r.Repairs, func(step tableRepair) bool { return step.busy })
}

func (r repairResult) text(w io.Writer) {
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) }
	if !r.DryRun {
		repairsText(w, r.Repairs, false)
	}
	for _, id := range r.Copied {
		line("node %d has a fresh copy", id)
	}
	shown := *r.Result
	shown.Findings = slices.Clone(shown.Findings)
	for i, f := range shown.Findings {
		if f.Table != "" && strings.HasPrefix(f.Repair, verify.RunRepair) && r.byMajority {
			shown.Findings[i].Repair = "see below"
		}
	}
	verifyText(w, &shown)
	cleared := "its incidents are cleared"
	if r.DryRun {
		repairsText(w, r.Repairs, true)
		cleared = "its incidents would be cleared"
	}
	switch {
	case r.RolesRepaired && r.DryRun:
		line("roles would be changed to match node %d", r.rolesFrom)
	case r.RolesRepaired && slices.ContainsFunc(r.Definitions, verify.Difference.OfRoles):
		line("roles were changed to match node %d. A role that it lacks stays: drop that on a direct connection, or repair from its node with --force", r.rolesFrom)
	case r.RolesRepaired:
		line("roles were changed to match node %d", r.rolesFrom)
	}
	for _, x := range r.Refused {
		line("not repaired: %s: %s", x.Subject, x.Reason)
		line("  hint: %s", x.Hint)
	}
	for _, id := range r.Reinit {
		if r.donor == 0 {
			line("node %d: it needs a fresh copy, and gets one when the rest is repaired", id)
		} else {
			line("node %d: its definitions or tables cannot be repaired in place: run mtmctl reinit %[1]d --donor %d", id, r.donor)
		}
	}
	for _, id := range r.IncidentsCleared {
		line("node %d: %s", id, cleared)
	}
	for _, id := range r.IncidentsLeft {
		line("node %d: it has had another incident during the comparison: stop any client that bypasses its gateway, and repeat the command", id)
	}
	if r.DryRun {
		line("dry run: nothing was changed")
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
		if t.Error == "" || t.RepairedRows != (admin.RepairedRows{}) {
			_, _ = fmt.Fprintf(w, format, t.Node, t.tableName, t.Inserted, t.Updated, t.Deleted)
		}
		if t.Error != "" {
			_, _ = fmt.Fprintf(w, "node %d, table %s: not repaired: %s\n", t.Node, t.tableName, t.Error)
		}
	}
}
