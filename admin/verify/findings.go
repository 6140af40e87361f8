package verify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// Finding is something wrong that a comparison of rows does not show.
type Finding struct {
	Kind    FindingKind `json:"kind"`
	Name    string      `json:"name"` // of the object
	On      []string    `json:"on"`   // per node, in the order of Result.Nodes: what is wrong there; empty: nothing
	Repair  string      `json:"repair"`
	Warning bool        `json:"warning,omitempty"` // the nodes count as equal all the same

	Table string `json:"table,omitempty"` // of a finding about its pages or its index
	Alike bool   `json:"alike,omitempty"` // all nodes have the same fault, so they do not differ
	// Computed says that an index's function may explain the fault, and not its pages.
	Computed bool `json:"-"`

	// Of RunAll, for a database beside the home.
	Database   string         `json:"database,omitempty"`
	DatabaseID mtm.DatabaseID `json:"-"`
}

// FindingKind says what a Finding is about. The values are part of the interface.
type FindingKind string

// The kinds.
const (
	Unreadable     FindingKind = "unreadable"
	BlankPages     FindingKind = "blank pages"
	BrokenIndex    FindingKind = "index"
	DuplicateKeys  FindingKind = "duplicate keys"
	WrongPartition FindingKind = "partition"
	ColumnOrder    FindingKind = "column order"
	SequenceBehind FindingKind = "sequence"
	OIDDependent   FindingKind = "definition"
	NotChecked     FindingKind = "not checked"
)

// damaged reports whether a finding is more than a warning.
func (r *Result) damaged() bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return !f.Warning })
}

// report adds f, unless it is empty on all nodes.
func (v *verifier) report(f Finding) {
	if !f.empty() {
		v.result.Findings = append(v.result.Findings, f)
	}
}

func (f Finding) empty() bool { return strings.Join(f.On, "") == "" }

// findings makes the checks that follow the comparison.
func (v *verifier) findings(ctx context.Context) error {
	for _, check := range []func(context.Context) error{v.columnOrders, v.oidDependent, v.indexes, v.sequences} {
		if err := check(ctx); err != nil {
			return err
		}
	}
	return nil
}

// listOnEach reads a list of objects on each node, again if one is dropped underway. names are those that any node has, sorted.
func listOnEach[T any](v *verifier, read func(i int) (map[string]T, error)) (each []map[string]T, names []string, err error) {
	each = make([]map[string]T, len(v.conns))
	err = v.each(func(i int) (err error) {
		for range maxPasses {
			if each[i], err = read(i); !changedUnderway(err) {
				break
			}
		}
		return err
	})
	return each, slices.Sorted(maps.Keys(union(each))), err
}

// tolerate makes a warning of an error that concerns one object, such as that of a user's function. It returns the others.
func (v *verifier) tolerate(ctx context.Context, name string, err error) error {
	if err == nil {
		return nil
	}
	for _, conn := range v.conns {
		if conn.IsClosed() || ctx.Err() != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "42P01" || pg.Where != "" { // else it was dropped
		v.result.Findings = append(v.result.Findings, Finding{
			Kind: NotChecked, Name: name, On: make([]string, len(v.conns)), Warning: true, Repair: "Remove the cause, and verify again: " + err.Error(),
		})
	}
	return nil
}

// columnOrders names the repair for tables whose columns, which definitions has reported, differ only in their order.
func (v *verifier) columnOrders(ctx context.Context) error {
	if len(v.result.Definitions) == 0 {
		return nil
	}
	each, names, err := listOnEach(v, func(i int) (map[string]table, error) { return v.readTables(ctx, i) })
	for _, name := range names {
		var orders, sets []string
		for _, t := range pick(each, name) {
			orders = append(orders, strings.Join(t.Columns, ", "))
			sets = append(sets, strings.Join(slices.Sorted(slices.Values(t.Columns)), ", "))
		}
		settled := slices.ContainsFunc(v.result.Definitions, func(d Difference) bool { return !d.Undecided && strings.HasPrefix(d.Name, name+".") })
		if settled && allEqual(sets) && !allEqual(orders) {
			v.report(Finding{
				Kind: ColumnOrder, Name: name, On: orders,
				Repair: "Run mtmctl reinit NODE --donor DONOR, with a donor that has the original order. Then check the rows that were inserted on NODE without a list of columns.",
			})
		}
	}
	return err
}

func allEqual(texts []string) bool { return len(slices.Compact(slices.Clone(texts))) == 1 }

// oidDependent warns of such definitions. The harm that they have done is found by the other checks.
func (v *verifier) oidDependent(ctx context.Context) error {
	each, names, err := listOnEach(v, func(i int) (map[string]string, error) {
		definitions, err := schema.OIDDependent(ctx, v.conns[i])
		found := map[string]string{}
		for _, d := range definitions {
			found[d] = "depends on this node's OIDs"
		}
		return found, err
	})
	for _, name := range names {
		v.report(Finding{Kind: OIDDependent, Name: name, On: pick(each, name), Repair: schema.OIDDependentFix, Warning: true})
	}
	return err
}
