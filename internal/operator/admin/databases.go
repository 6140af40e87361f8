package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/grpc/metadata"

	"mtm"
)

// DatabaseState says whether a database is replicated.
type DatabaseState string

// The values of DatabaseState.
const (
	Replicated   DatabaseState = "replicated"
	Excluded     DatabaseState = "excluded"     // it is local on purpose
	Unreplicated DatabaseState = "unreplicated" // it is local, and a write through a gateway gets a warning
)

// Database is an element of the answer to the method "databases".
type Database struct {
	Name  string        `json:"name"`
	State DatabaseState `json:"state"`

	ID mtm.DatabaseID `json:"id,omitempty,string"` // of a replicated one beside the home
}

// Exclusion is the request of the method "exclude_database".
type Exclusion struct {
	Name   string `json:"name"`
	Undo   bool   `json:"undo"`
	DryRun bool   `json:"dry_run"`
}

// Addition is the request of the method "add_database".
type Addition struct {
	Name   string `json:"name"`
	DryRun bool   `json:"dry_run"`
}

// Added is the answer to "add_database".
type Added struct {
	Empty bool `json:"empty"` // it has no objects

	Warning string `json:"warning,omitempty"`
}

// databaseKey is the metadata of a call that is about another database than the home. A node that does not know it has no other.
const databaseKey = "mtm-database"

// In makes the next calls of c be about that database. None may be under way.
func In(c *Conn, id mtm.DatabaseID) *Conn {
	if c != nil {
		c.database = id
	}
	return c
}

// aboutDatabase adds that metadata.
type aboutDatabase struct{ c *Conn }

func (aboutDatabase) RequireTransportSecurity() bool { return false }

func (a aboutDatabase) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if a.c.database == mtm.HomeDatabase {
		return nil, nil
	}
	return map[string]string{databaseKey: strconv.FormatUint(uint64(a.c.database), 10)}, nil
}

// DatabaseOf is the one that a call is about, given its context on the server.
func DatabaseOf(ctx context.Context) (mtm.DatabaseID, error) {
	values := metadata.ValueFromIncomingContext(ctx, databaseKey)
	if len(values) == 0 {
		return mtm.HomeDatabase, nil
	}
	id, err := strconv.ParseUint(values[0], 10, 63)
	return mtm.DatabaseID(id), err
}

// occupiedTwice refuses a database that has objects on two nodes: one would be replaced by a copy of the other.
func occupiedTwice(all []NodeChecks) (failed []Check) {
	first := map[string]int{}
	for _, n := range all {
		for _, name := range n.Occupied {
			if other, taken := first[name]; taken {
				failed = append(failed, Check{
					Name: "databases", Severity: "fatal", Detail: fmt.Sprintf("nodes %d and %d each have objects in database %q", other, n.NodeID, name),
					Fix: "Drop or rename it on one of them.",
				})
			}
			first[name] = n.NodeID
		}
	}
	return failed
}

// LocalDatabase is one that is neither replicated nor excluded, with the node from which it is to be copied.
type LocalDatabase struct {
	Name  string
	From  Node
	empty bool

	Warning string // as in Added
}

// maxRefusals is after how many databases that cannot be added PlanAll stops.
const maxRefusals = 10

// PlanAll lists those of all nodes. Each comes from the node on which it has objects. The error tells of each that cannot be added.
func PlanAll(ctx context.Context, nodes []Node) (plan []LocalDatabase, _ error) {
	var refusals []error
	for _, n := range nodes {
		var theirs []Database
		if err := n.Admin.Call(ctx, "databases", nil, &theirs); err != nil {
			return nil, err
		}
		for _, d := range slices.DeleteFunc(theirs, func(d Database) bool { return d.State != Unreplicated }) {
			var found Added
			err := n.Admin.Call(ctx, "add_database", Addition{Name: d.Name, DryRun: true}, &found)
			if err == nil {
				plan, err = withLocal(plan, LocalDatabase{d.Name, n, found.Empty, found.Warning})
			}
			if err == nil {
				continue
			}
			if refusals = append(refusals, err); len(refusals) == maxRefusals || errors.Is(err, ErrNotReachable) {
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
func ReplicateAll(ctx context.Context, first Node, plan []LocalDatabase, tell func(database string)) error {
	if err := first.Admin.Call(ctx, "replicate_all_databases", nil, nil); err != nil {
		return err
	}
	for _, d := range plan {
		tell(d.Name)
		if err := d.From.Admin.Call(ctx, "add_database", Addition{Name: d.Name}, nil); err != nil {
			return fmt.Errorf("database %q: %w", d.Name, err)
		}
	}
	return nil
}
