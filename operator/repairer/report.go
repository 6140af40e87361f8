package repairer

import (
	"slices"

	"mtm/admin"
	"mtm/admin/verify"
)

// Report is the last comparison, and what was changed before and after it. With DryRun, nothing was.
// Result is nil if the repair failed before its first comparison.
type Report struct {
	*verify.Result
	RepairFrom       int                `json:"repair_from,omitempty"`
	DryRun           bool               `json:"dry_run"`
	Repairs          []TableRepair      `json:"repairs"`
	Refused          []Refusal          `json:"refused,omitempty"`
	IncidentsCleared []int              `json:"incidents_cleared"` // nodes
	IncidentsLeft    []int              `json:"incidents_left"`    // nodes that have had one since the comparison began
	Reinit           []int              `json:"reinit"`            // nodes that need a fresh copy, ascending
	Copied           []int              `json:"copied,omitempty"`  // nodes that have got one
	RolesRepaired    bool               `json:"roles_repaired"`
	Mended           []DefinitionRepair `json:"mended_definitions,omitempty"`
	Undone           []DirectWrite      `json:"direct_writes,omitempty"` // that a plan which was not carried out would undo

	Faults     map[int]admin.Faults `json:"-"` // of the nodes' incidents before the last comparison
	RolesFrom  int                  `json:"-"` // the node whose roles the others got
	Donor      int                  `json:"-"` // for Reinit; 0: none is sound yet
	ByMajority bool                 `json:"-"`
}

// Refusal is something that repair has left as it is.
type Refusal struct {
	Subject string `json:"subject"`
	Reason  string `json:"reason"`
	Hint    string `json:"hint"`
}

// record adds steps that were taken, or planned. A step replaces an earlier attempt that has failed and changed nothing.
func (r *Report) record(p Plan) {
	if p.RolesFrom != 0 {
		r.RolesRepaired, r.RolesFrom = true, p.RolesFrom
	}
	for _, d := range p.Definitions {
		r.Mended = append(slices.DeleteFunc(r.Mended, func(old DefinitionRepair) bool {
			return old.Node == d.Node && old.databaseID == d.databaseID && !old.isPossible()
		}), d)
	}
	for _, step := range p.Tables {
		r.Repairs = append(slices.DeleteFunc(r.Repairs, func(old TableRepair) bool {
			return old.isLike(step) && old.Error != "" && !old.ChangesRows() && !old.busy
		}), step)
	}
}

// isSound reports whether the nodes are equal, and none is left with a table that it should have rebuilt.
func (r Report) isSound() bool { return r.Equal && len(r.Reinit) == 0 && !r.isHeldUp() }

// isHeldUp reports whether something was left as it is, until an operator has acted.
func (r Report) isHeldUp() bool {
	return len(r.Refused) > 0 || slices.ContainsFunc(r.Repairs, func(step TableRepair) bool { return step.busy }) ||
		slices.ContainsFunc(r.Mended, func(step DefinitionRepair) bool { return step.busy })
}
