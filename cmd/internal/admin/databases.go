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

// localDatabase is one that is neither replicated nor excluded, with the first node that has it.
type localDatabase struct {
	name string
	node Node
}

func localDatabases(ctx context.Context, nodes []Node) (all []localDatabase, err error) {
	for _, n := range nodes {
		var theirs []Database
		if err := n.Admin.Call(ctx, "databases", nil, &theirs); err != nil {
			return nil, err
		}
		for _, d := range theirs {
			if d.State == Unreplicated && !slices.ContainsFunc(all, func(l localDatabase) bool { return l.name == d.Name }) {
				all = append(all, localDatabase{d.Name, n})
			}
		}
	}
	return all, nil
}

// maxRefusals is after how many databases that cannot be added CheckAll stops.
const maxRefusals = 10

// CheckAll lists the databases that ReplicateAll would add. Its error tells of each that cannot be added.
func CheckAll(ctx context.Context, nodes []Node) (names []string, err error) {
	all, err := localDatabases(ctx, nodes)
	var refusals []error
	for _, d := range all {
		names = append(names, d.name)
		if err := d.node.Admin.Call(ctx, "add_database", Addition{Name: d.name, DryRun: true}, nil); err != nil {
			if refusals = append(refusals, err); len(refusals) == maxRefusals || errors.Is(err, ErrNotReachable) {
				break
			}
		}
	}
	return names, errors.Join(append(refusals, err)...)
}

// ReplicateAll makes the cluster of nodes replicate all databases: those that are created from now on, and those that its servers have,
// unless they are excluded. Each is copied from the first node that has it. tell is called before that.
func ReplicateAll(ctx context.Context, nodes []Node, tell func(database string)) error {
	if err := nodes[0].Admin.Call(ctx, "replicate_all_databases", nil, nil); err != nil {
		return err
	}
	all, err := localDatabases(ctx, nodes)
	for _, d := range all {
		tell(d.name)
		if err := d.node.Admin.Call(ctx, "add_database", Addition{Name: d.name}, nil); err != nil {
			return fmt.Errorf("database %q: %w", d.name, err)
		}
	}
	return err
}
