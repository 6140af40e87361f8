package repairer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mtm/admin"
	"mtm/admin/definitions"
	"mtm/admin/verify"
	"mtm/internal/mtm"
	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgconf"
)

// DefinitionRepair is the change of the definitions of one database on one node.
type DefinitionRepair struct {
	Node     int            `json:"node"`
	Database string         `json:"database,omitempty"`
	Objects  []ObjectRepair `json:"objects"`
	Left     []string       `json:"left,omitempty"` // the objects that no statement mends
	Error    string         `json:"error,omitempty"`

	databaseID mtm.DatabaseID
	want       definitions.Description
	busy       bool // an object could not be locked
}

// ObjectRepair is what happens to an object.
type ObjectRepair struct {
	Object string `json:"object"`
	Action string `json:"action"` // create, change or drop
}

func (d DefinitionRepair) isPossible() bool { return len(d.Objects) > 0 && d.Error == "" }

// MayNeedCopy reports whether a plan leaves something that differs. An extension brings and takes objects of all kinds.
func (d DefinitionRepair) MayNeedCopy() bool {
	return d.Error != "" || len(d.Left) > 0 && !slices.ContainsFunc(d.Objects, func(o ObjectRepair) bool { return strings.HasPrefix(o.Object, "extension ") })
}

// sourceOf is a node that has the right definition in d; 0 if that is not decided. It prefers the nodes that are right in all.
func (r *repairer) sourceOf(d verify.Difference, wrong mtm.NodeSet) int {
	outvoted, split := r.voters().Outvoted(d)
	switch right := r.compared().Minus(outvoted); {
	case d.Undecided:
		return 0
	case r.From != 0:
		return r.From
	case split, r.isContested(d):
		return r.Trust
	case right.Minus(wrong) != 0:
		return int(right.Minus(wrong).IDs()[0])
	default:
		return int(right.IDs()[0])
	}
}

// planDefinitions gives a step for each node and database in which one is wrong.
func (r *repairer) planDefinitions(ctx context.Context) (plan []DefinitionRepair, _ error) {
	differences := r.definitions(false)
	wrong, _ := r.voters().Outvoted(differences...)
	var objects []map[int][]string // of each step, by source
	for _, d := range differences {
		source := r.sourceOf(d, wrong)
		if source == 0 {
			if r.isContested(d) {
				r.refuseToGive(d, wrong)
			}
			continue
		}
		for _, id := range r.voters().Unlike(mtm.NodeID(source), d).IDs() {
			at := slices.IndexFunc(plan, func(step DefinitionRepair) bool { return step.Node == int(id) && step.databaseID == d.DatabaseID })
			if at < 0 {
				at, objects = len(plan), append(objects, map[int][]string{})
				plan = append(plan, DefinitionRepair{Node: int(id), Database: d.Database, databaseID: d.DatabaseID})
			}
			objects[at][source] = append(objects[at][source], d.Kind+" "+d.Name)
		}
	}
	for i := range plan {
		if err := r.describe(ctx, &plan[i], objects[i]); isFatal(ctx, err) {
			return nil, fmt.Errorf("the definitions of node %d: %w", plan[i].Node, err)
		} else if err != nil {
			plan[i].Error = err.Error()
		}
	}
	return slices.DeleteFunc(plan, func(step DefinitionRepair) bool {
		return slices.ContainsFunc(r.result.Mended, func(d DefinitionRepair) bool { return d.busy && d.Node == step.Node })
	}), nil
}

// describe reads the objects on their sources and on the node, and notes what would happen to each.
func (r *repairer) describe(ctx context.Context, step *DefinitionRepair, objects map[int][]string) error {
	for _, id := range r.IDs {
		if len(objects[id]) > 0 {
			d, err := admin.ReadDefinitions(ctx, r.conn(id, step.databaseID), objects[id])
			if err != nil {
				return err
			}
			step.want = definitions.Description{Objects: append(step.want.Objects, d.Objects...), Facts: append(step.want.Facts, d.Facts...), Major: d.Major}
		}
	}
	have, err := admin.ReadDefinitions(ctx, r.conn(step.Node, step.databaseID), step.want.Objects)
	if err != nil {
		return err
	}
	actions, touched := map[string]string{}, map[string]bool{}
	for _, c := range slices.DeleteFunc(definitions.Changes(have, step.want), func(c definitions.Change) bool { return !c.IsPossible() }) {
		f := c.Fact()
		switch touched[f.Object], touched[f.PartOf] = true, f.PartOf != ""; {
		case c.Drops():
			actions[f.Object] = "drop"
		case c.Creates():
			actions[f.Object] = "create"
		case actions[f.Object] == "" && slices.ContainsFunc(have.Facts, func(own definitions.Fact) bool { return own.Object == f.Object }):
			actions[f.Object] = "change"
		case actions[f.Object] == "" && !slices.ContainsFunc(step.want.Facts, func(w definitions.Fact) bool { return w.Object == f.Object && w.IsDefinition() }):
			actions[f.Object] = "create" // a comment, a setting or a privilege
		}
	}
	for _, f := range slices.Concat(have.Facts, step.want.Facts) {
		touched[f.Object] = actions[f.Object] != "" || touched[f.PartOf] && f.PartOf != f.Object
	}
	for _, object := range step.want.Objects {
		if action := actions[object]; action != "" {
			step.Objects = append(step.Objects, ObjectRepair{object, action})
		} else if !touched[object] {
			step.Left = append(step.Left, object)
		}
	}
	return nil
}

func (r *repairer) repairDefinitions(ctx context.Context, plan []DefinitionRepair) error {
	for _, step := range plan {
		var err error
		if step.isPossible() {
			r.Compare.Progress("repairing definitions%s on node %d", verify.InDatabase(step.Database), step.Node)
			if err = admin.MendDefinitions(ctx, r.conn(step.Node, step.databaseID), step.want); err != nil {
				step.Error, step.busy = err.Error(), errors.Is(err, blocking.ErrBusy)
			}
		}
		if r.result.record(Plan{Definitions: []DefinitionRepair{step}}); isFatal(ctx, err) {
			return fmt.Errorf("the definitions of node %d: %w", step.Node, err)
		}
	}
	return nil
}

// refuseServers records the differences that no repair removes. A dry run cannot tell whether a setting comes from a role or a database.
func (r *repairer) refuseServers() {
	for _, d := range r.result.Definitions {
		stored := func(other verify.Difference) bool { return !other.OfServer() && strings.HasPrefix(other.Name, d.Name) }
		if !d.OfServer() || d.Undecided || r.DryRun && slices.ContainsFunc(r.result.Definitions, stored) {
			continue
		}
		hint := pgconf.FixSurroundings("the version of the collation")
		if d.Kind == verify.KindServerSetting {
			hint = pgconf.Difference{Name: d.Name}.Fix()
		}
		r.refuse(d.Kind+" "+d.Name+verify.InDatabase(d.Database), "it belongs to the server, so a fresh copy would not change it", hint)
	}
}
