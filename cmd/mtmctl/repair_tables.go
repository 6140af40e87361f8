package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mtm"
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/verify"
)

// tableName is a table of any replicated database.
type tableName struct {
	Table string `json:"table"`

	// Beside the home.
	Database   string         `json:"database,omitempty"`
	DatabaseID mtm.DatabaseID `json:"-"`
}

func (t tableName) String() string { return t.Table + inDatabase(t.Database) }

// in names another table of the same database.
func (t tableName) in(table string) tableName { return tableName{table, t.Database, t.DatabaseID} }

// suspectTable is what a comparison has found in a table.
type suspectTable struct {
	tableName
	rows    verify.Table
	faulty  mtm.NodeSet // cannot read it, or have an index that disagrees with it
	damaged mtm.NodeSet // those of them whose pages are the cause
	unread  bool        // its rows could not be compared
}

// suspectTables lists the tables in which the last comparison has found something that a repair can mend, and those of the nodes' incidents.
func (r *repairer) suspectTables() (all []*suspectTable) {
	find := func(name tableName) *suspectTable {
		at := slices.IndexFunc(all, func(t *suspectTable) bool { return t.tableName == name })
		if at < 0 {
			at, all = len(all), append(all, &suspectTable{tableName: name})
		}
		return all[at]
	}
	for _, t := range r.result.Differing {
		find(tableName{t.Name, t.Database, t.DatabaseID}).rows = t
	}
	for _, f := range r.result.Findings {
		if f.Table == "" || f.Warning && f.Kind != verify.BlankPages || f.Alike && f.Kind != verify.BrokenIndex {
			continue
		}
		t, on := find(tableName{f.Table, f.Database, f.DatabaseID}), r.those(func(i int) bool { return f.On[i] != "" })
		t.unread = t.unread || f.Kind == verify.Unreadable
		if t.faulty = t.faulty.Union(on); !f.Computed && !f.Alike && !f.Warning {
			t.damaged = t.damaged.Union(on)
		}
	}
	for _, id := range r.ids {
		for _, s := range r.faults[id].Tables {
			name, exists := tableName{s.Table, s.Database, s.DatabaseID}, s.DatabaseID == mtm.HomeDatabase || slices.Contains(r.result.Others, s.DatabaseID)
			if !exists || slices.ContainsFunc(r.result.Repairs, tableRepair{tableName: name, Node: id}.wasDone) {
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

// tableRepair is what is changed in one table on one node.
type tableRepair struct {
	tableName
	Node int `json:"node"`
	admin.RepairedRows
	Rebuilt bool   `json:"rebuilt"` // its indexes and maps
	Error   string `json:"error,omitempty"`

	mend    mendFunc      // nil: the node's rows cannot be written
	choice  verify.Choice // foretells mend
	damaged bool          // the node's pages show damage in the table, or did
	busy    bool          // the table could not be locked
}

func (step tableRepair) changesRows() bool { return step.RepairedRows != (admin.RepairedRows{}) }

// mayChangeRows includes a damaged table, whose rows cannot always be counted.
func (step tableRepair) mayChangeRows() bool {
	return step.choice != nil && (step.changesRows() || step.damaged)
}

// isLike reports whether other is about the same table and node.
func (step tableRepair) isLike(other tableRepair) bool {
	return other.tableName == step.tableName && other.Node == step.Node
}

// wasDone reports whether earlier was an attempt at the same step that succeeded.
func (step tableRepair) wasDone(earlier tableRepair) bool {
	return step.isLike(earlier) && earlier.Error == ""
}

// wasBusy reports whether earlier was an attempt at the same step that could not lock the table.
func (step tableRepair) wasBusy(earlier tableRepair) bool {
	return step.isLike(earlier) && earlier.busy
}

// mendFunc repairs a table's rows on the node of conn.
type mendFunc func(ctx context.Context, conn *admin.Conn, progress func(admin.RepairedRows)) (admin.RepairedRows, error)

func (r *repairer) repairTables(ctx context.Context, plan []tableRepair) error {
	for _, step := range plan {
		var err error
		if step.Error == "" {
			r.options.Progress("repairing %s on node %d", step.tableName, step.Node)
			err = r.repairTable(ctx, plan, &step)
		}
		if errors.Is(err, errOvertaken) || errors.Is(err, verify.ErrKeys) {
			return err
		} else if err != nil {
			step.Error = err.Error()
		}
		if r.result.record(repairPlan{tables: []tableRepair{step}}); isFatal(ctx, err) {
			return fmt.Errorf("node %d, table %s: %w", step.Node, step.tableName, err)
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
func (r *repairer) repairTable(ctx context.Context, plan []tableRepair, step *tableRepair) (err error) {
	conn, planned := r.conn(step.Node, step.DatabaseID), *step
	step.RepairedRows = admin.RepairedRows{}
	rebuild := func() error {
		err := admin.RebuildTable(ctx, conn, admin.SuspectTable{Table: step.Table, Database: step.Database, DatabaseID: step.DatabaseID, Damaged: step.damaged})
		step.busy = errors.Is(err, admin.ErrBusy)
		return err
	}
	rebuilding := rebuild()
	if step.busy || isFatal(ctx, rebuilding) {
		return rebuilding
	}
	if err := r.keepParents(ctx, plan, planned); err != nil { // the rebuild has waited for open transactions
		return err
	}
	if step.mend != nil {
		step.RepairedRows, err = step.mend(ctx, conn, r.counter())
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
			r.options.Progress("  %d rows so far", n.Inserted+n.Updated+n.Deleted)
		}
	}
}
