package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mtm/admin"
)

// LocalDatabase is one that is neither replicated nor excluded, with the node from which it is to be copied.
type LocalDatabase struct {
	Name  string
	From  admin.Node
	empty bool

	Warning string // as in Added
}

// maxRefusals is after how many databases that cannot be added PlanAll stops.
const maxRefusals = 10

// PlanAll lists those of all nodes. Each comes from the node on which it has objects. The error tells of each that cannot be added.
func PlanAll(ctx context.Context, nodes []admin.Node) (plan []LocalDatabase, _ error) {
	var refusals []error
	for _, n := range nodes {
		var theirs []admin.Database
		if err := n.Admin.Call(ctx, "databases", nil, &theirs); err != nil {
			return nil, err
		}
		for _, d := range slices.DeleteFunc(theirs, func(d admin.Database) bool { return d.State != admin.Unreplicated }) {
			var found admin.Added
			err := n.Admin.Call(ctx, "add_database", admin.Addition{Name: d.Name, DryRun: true}, &found)
			if err == nil {
				plan, err = withLocal(plan, LocalDatabase{d.Name, n, found.Empty, found.Warning})
			}
			if err == nil {
				continue
			}
			if refusals = append(refusals, err); len(refusals) == maxRefusals || errors.Is(err, admin.ErrNotReachable) {
				return nil, errors.Join(refusals...)
			}
		}
	}
	return plan, errors.Join(refusals...)
}

func withLocal(plan []LocalDatabase, d LocalDatabase) ([]LocalDatabase, error) {
	switch i := slices.IndexFunc(plan, func(other LocalDatabase) bool { return other.Name == d.Name }); {
	case i < 0:
		return append(plan, d), nil
	case d.empty:
	case plan[i].empty:
		plan[i] = d
	default:
		return plan, fmt.Errorf("%s and %s each have objects in database %q: drop or rename it on one of them", plan[i].From.Peer, d.From.Peer, d.Name)
	}
	return plan, nil
}

// ReplicateAll makes the cluster of first replicate the databases of plan, and those that are created from now on. tell is called before each copy.
func ReplicateAll(ctx context.Context, first admin.Node, plan []LocalDatabase, tell func(database string)) error {
	if err := first.Admin.Call(ctx, "replicate_all_databases", nil, nil); err != nil {
		return err
	}
	for _, d := range plan {
		tell(d.Name)
		if err := d.From.Admin.Call(ctx, "add_database", admin.Addition{Name: d.Name}, nil); err != nil {
			return fmt.Errorf("database %q: %w", d.Name, err)
		}
	}
	return nil
}

// CompleteInit makes a cluster that Init has just created replicate all databases. tell is called before each copy.
func CompleteInit(ctx context.Context, nodes []admin.Node, tell func(database string)) error {
	plan, err := PlanAll(ctx, nodes)
	if err == nil {
		err = ReplicateAll(ctx, nodes[0], plan, tell)
	}
	if err != nil {
		return fmt.Errorf("%w\nThe cluster runs. Remove the cause, and run mtmctl databases add --all", err)
	}
	return nil
}
