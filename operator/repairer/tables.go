package repairer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/verify"
	"mtm/internal/mtm"
	"mtm/internal/pg/blocking"
	"mtm/internal/text/units"
)

// TableName is a table of any replicated database.
type TableName struct {
	Table string `json:"table"`

	// Beside the home.
	Database   string         `json:"database,omitempty"`
	DatabaseID mtm.DatabaseID `json:"-"`
}

func (t TableName) String() string { return t.Table + verify.InDatabase(t.Database) }

// in names another table of the same database.
func (t TableName) in(table string) TableName { return TableName{table, t.Database, t.DatabaseID} }

// suspectTable is what a comparison has found in a table.
type suspectTable struct {
	TableName
	rows    verify.Table
	faulty  mtm.NodeSet // cannot read it, or have an index that disagrees with it
	damaged mtm.NodeSet // those of them whose pages are the cause
	unread  bool        // its rows could not be compared
}

// suspectTables lists the tables in which the last comparison has found something that a repair can mend, and those of the nodes' incidents.
func (r *repairer) suspectTables() (all []*suspectTable) {
	find := func(name TableName) *suspectTable {
		at := slices.IndexFunc(all, func(t *suspectTable) bool { return t.TableName == name })
		if at < 0 {
			at, all = len(all), append(all, &suspectTable{TableName: name})
		}
		return all[at]
	}
	for _, t := range r.result.Differing {
		find(TableName{t.Name, t.Database, t.DatabaseID}).rows = t
	}
	for _, f := range r.result.Findings {
		if f.Table == "" || f.Warning && f.Kind != verify.BlankPages || f.Alike && f.Kind != verify.BrokenIndex {
			continue
		}
		t, on := find(TableName{f.Table, f.Database, f.DatabaseID}), r.voters().Faulty(f)
		t.unread = t.unread || f.Kind == verify.Unreadable
		if t.faulty = t.faulty.Union(on); !f.Computed && !f.Alike && !f.Warning {
			t.damaged = t.damaged.Union(on)
		}
	}
	for _, id := range r.IDs {
		for _, s := range r.result.Faults[id].Tables {
			name, exists := TableName{s.Table, s.Database, s.DatabaseID}, s.DatabaseID == mtm.HomeDatabase || slices.Contains(r.result.Others, s.DatabaseID)
			if !exists || slices.ContainsFunc(r.result.Repairs, TableRepair{TableName: name, Node: id}.wasDone) {
				continue
			}
			t := find(name)
			if t.faulty = t.faulty.With(mtm.NodeID(id)); s.Damaged {
				t.damaged = t.damaged.With(mtm.NodeID(id))
			}
		}
	}
	return all
}

// TableRepair is what is changed in one table on one node.
type TableRepair struct {
	TableName
	Node int `json:"node"`
	admin.RepairedRows
	Rebuilt bool   `json:"rebuilt"` // its indexes and maps
	Error   string `json:"error,omitempty"`

	vote    *admin.Vote // that changes the rows; nil: they cannot be written
	damaged bool        // the node's pages show damage in the table, or did
	busy    bool        // the table could not be locked
}

// ChangesRows reports whether any row is inserted, updated or deleted.
func (step TableRepair) ChangesRows() bool { return step.RepairedRows != (admin.RepairedRows{}) }

// mayChangeRows includes a damaged table, whose rows cannot always be counted.
func (step TableRepair) mayChangeRows() bool {
	return step.vote != nil && (step.ChangesRows() || step.damaged)
}

// isLike reports whether other is about the same table and node.
func (step TableRepair) isLike(other TableRepair) bool {
	return other.TableName == step.TableName && other.Node == step.Node
}

// wasDone reports whether earlier was an attempt at the same step that succeeded.
func (step TableRepair) wasDone(earlier TableRepair) bool {
	return step.isLike(earlier) && earlier.Error == ""
}

// wasBusy reports whether earlier was an attempt at the same step that could not lock the table.
func (step TableRepair) wasBusy(earlier TableRepair) bool {
	return step.isLike(earlier) && earlier.busy
}

func (r *repairer) repairTables(ctx context.Context, plan []TableRepair) error {
	for _, step := range plan {
		var err error
		if step.Error == "" {
			r.Compare.Progress("repairing %s on node %d", step.TableName, step.Node)
			err = r.repairTable(ctx, plan, &step)
		}
		if errors.Is(err, errOvertaken) || errors.Is(err, verify.ErrKeys) {
			return err
		} else if err != nil {
			step.Error = err.Error()
		}
		if r.result.record(Plan{Tables: []TableRepair{step}}); isFatal(ctx, err) {
			return fmt.Errorf("node %d, table %s: %w", step.Node, step.TableName, err)
		}
	}
	return nil
}

// isFatal reports whether the next table would meet the same error.
func isFatal(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || errors.Is(err, admin.ErrNotReachable))
}

// repairTable rebuilds the table first, so that no new row takes a place at which an old index entry points. A rebuild may fail on rows that
// are wrong, as on a duplicate key, and is then repeated after them.
func (r *repairer) repairTable(ctx context.Context, plan []TableRepair, step *TableRepair) (err error) {
	conn, planned := r.conn(step.Node, step.DatabaseID), *step
	step.RepairedRows = admin.RepairedRows{}
	rebuild := func() error {
		err := admin.RebuildTable(ctx, conn, admin.SuspectTable{Table: step.Table, Database: step.Database, DatabaseID: step.DatabaseID, Damaged: step.damaged})
		step.busy = errors.Is(err, blocking.ErrBusy)
		return err
	}
	rebuilding := rebuild()
	if step.busy || isFatal(ctx, rebuilding) {
		return rebuilding
	}
	if err := r.keepParents(ctx, plan, planned); err != nil { // the rebuild has waited for open transactions
		return err
	}
	if step.vote != nil {
		var tally admin.Tally
		tally, err = admin.RepairByVote(ctx, conn, *step.vote, r.counter())
		step.RepairedRows = tally.Done
	}
	if rebuilding != nil && err == nil {
		rebuilding = rebuild()
	}
	if step.Rebuilt = rebuilding == nil; !step.Rebuilt && !step.busy {
		r.needsCopy(mtm.Nodes(mtm.NodeID(step.Node)))
		rebuilding = fmt.Errorf("it could not be rebuilt: %w", rebuilding)
	}
	return cmp.Or(rebuilding, err)
}

// counter reports the progress in one table, once a second.
func (r *repairer) counter() func(admin.RepairedRows) {
	told := time.Now()
	return func(n admin.RepairedRows) {
		if time.Since(told) > time.Second {
			told = time.Now()
			r.Compare.Progress("  %s so far", units.Count(n.Inserted+n.Updated+n.Deleted, "row"))
		}
	}
}
