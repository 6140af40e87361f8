package repairer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/verify"
	"mtm/internal/mtm"
	"mtm/operator/runbook"
)

// Options says what to repair, and how.
type Options struct {
	IDs        []int              // of the nodes to compare
	Sources    []verify.Source    // in the order of IDs
	Nodes      map[int]admin.Node // by ID
	Configured mtm.NodeSet        // the nodes of which a majority counts, also those that are not compared
	Direct     map[int]string     // the connection strings of the nodes' PostgreSQL, where they are known
	Compare    verify.Options     // its Progress must be set

	From        int  // of FromOneNode: the node that is right; 0: only incidents are cleared
	Force       bool // of FromOneNode: a majority may contradict that node
	Trust       int  // of ByMajority: the node that decides what no majority decides; 0: nobody
	DiscardData bool // of ByMajority: a fresh copy may destroy data that is not replicated
	DryRun      bool

	// Confirm is called before each change. Its error ends the repair.
	Confirm      func(Proposal) error
	Unattended   bool // Confirm returns at once
	HidesPlan    bool // Confirm does not show Proposal.Undone, which takes time to find
	Warn         func(line string)
	CopyProgress func(admin.AddProgress)
}

// Proposal is a change that needs the operator's consent.
type Proposal struct {
	Comparison *verify.Result
	Plan       Plan
	Copy       *runbook.ReinitPlan // of a fresh copy; else nil
	CopyTo     int                 // the node that gets it
	Undone     []DirectWrite
	Question   string
}

// askWait bounds a call that a node answers from its memory.
const askWait = 10 * time.Second

// repairer is one run of ByMajority or FromOneNode.
type repairer struct {
	Options
	result Report

	foreseen []touchedKey // by the last plan that was checked
	touched  []touchedKey // by the plans that were carried out
}

// ByMajority gives each role, definition and row the version that a majority has. It returns a report with an error too.
func ByMajority(ctx context.Context, o Options) (Report, error) {
	return run(ctx, o, (*repairer).byMajority)
}

// FromOneNode gives them the version of node o.From, and makes no fresh copy. It returns a report with an error too.
func FromOneNode(ctx context.Context, o Options) (Report, error) {
	return run(ctx, o, (*repairer).fromOneNode)
}

// run has mend do the work, and clears the incidents of nodes that are then equal.
func run(ctx context.Context, o Options, mend func(*repairer, context.Context) error) (Report, error) {
	r := &repairer{Options: o, result: Report{
		RepairFrom: o.From, DryRun: o.DryRun, Repairs: []TableRepair{}, IncidentsCleared: []int{}, IncidentsLeft: []int{}, Reinit: []int{},
		Faults: map[int]admin.Faults{},
	}}
	err := mend(r, ctx)
	if err == nil {
		err = r.checkKeys(ctx)
	}
	if err == nil && r.result.isSound() {
		err = r.clearIncidents(ctx)
	}
	if r.result.Result != nil {
		r.result.Equal = r.result.isSound() && err == nil
	}
	return r.result, err
}

// conn is the connection to a node, for the next call about a database.
func (r *repairer) conn(id int, database mtm.DatabaseID) *admin.Conn {
	return admin.In(r.Nodes[id].Admin, database)
}

// compare reads the incidents first: a later one may concern a table that is compared already.
func (r *repairer) compare(ctx context.Context) error {
	for _, id := range r.IDs {
		call, cancel := context.WithTimeout(ctx, askWait)
		faults, err := admin.ReadFaults(call, r.conn(id, mtm.HomeDatabase))
		cancel()
		if err != nil {
			return fmt.Errorf("node %d: %w", id, err)
		}
		r.result.Faults[id] = faults
	}
	compared, err := verify.RunAll(ctx, r.Sources, r.Compare)
	if err == nil {
		r.result.Result = compared
	}
	return err
}

// voters are the nodes that are compared.
func (r *repairer) voters() verify.Voters {
	v := verify.Voters{Configured: r.Configured}
	for _, id := range r.IDs {
		v.IDs = append(v.IDs, mtm.NodeID(id))
	}
	return v
}

func (r *repairer) compared() mtm.NodeSet { return r.voters().All() }

// definitions are those that differ, of roles or in the databases.
func (r *repairer) definitions(roles bool) []verify.Difference {
	return slices.DeleteFunc(slices.Clone(r.result.Definitions), func(d verify.Difference) bool { return d.OfRoles() != roles || d.OfServer() })
}

// needsCopy notes nodes that only a fresh copy can repair.
func (r *repairer) needsCopy(nodes mtm.NodeSet) {
	for _, id := range nodes.IDs() {
		if at, found := slices.BinarySearch(r.result.Reinit, int(id)); !found {
			r.result.Reinit = slices.Insert(r.result.Reinit, at, int(id))
		}
	}
}

func (r *repairer) clearIncidents(ctx context.Context) error {
	for _, id := range r.IDs {
		seen := r.result.Faults[id].Seen
		if !r.DryRun {
			call, cancel := context.WithTimeout(ctx, askWait)
			now, err := r.conn(id, mtm.HomeDatabase).ClearIncidents(call, seen)
			cancel()
			if err != nil {
				return fmt.Errorf("node %d: %w", id, err)
			}
			if now.Total > now.Cleared {
				r.result.IncidentsLeft = append(r.result.IncidentsLeft, id)
				continue
			}
		}
		if seen.Total > seen.Cleared {
			r.result.IncidentsCleared = append(r.result.IncidentsCleared, id)
		}
	}
	return nil
}
