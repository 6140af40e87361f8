package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// Request is what a node is told of the cluster to be.
type Request struct {
	Cluster string       `json:"cluster"`
	NodeID  int          `json:"node_id"`
	Nodes   []admin.Node `json:"nodes"`
}

// Time limits of calls to nodes.
const (
	AskWait      = 10 * time.Second // for a question that a node answers at once
	PrecheckWait = 60 * time.Second // for a check of prerequisites
	initWait     = 120 * time.Second
)

// FindClients sets n.Conninfo to what the node says, unless it is set. The node may not know.
func FindClients(ctx context.Context, n *admin.Node) {
	if n.Conninfo == "" {
		var says struct {
			Conninfo string `json:"conninfo"`
		}
		_ = n.Admin.Call(ctx, "status", nil, &says)
		n.Conninfo = says.Conninfo
	}
}

// Precheck asks every node for its prerequisites, all at once. The error is nil, ErrNotReachable or ErrPrecheck, and
// the answers are complete with each.
func Precheck(ctx context.Context, cluster string, nodes []admin.Node) ([]admin.NodeChecks, error) {
	return precheck(ctx, cluster, nodes, false)
}

// PrecheckAll is Precheck for a cluster that is to replicate all databases.
func PrecheckAll(ctx context.Context, cluster string, nodes []admin.Node) ([]admin.NodeChecks, error) {
	return precheck(ctx, cluster, nodes, true)
}

func precheck(ctx context.Context, cluster string, nodes []admin.Node, allDatabases bool) ([]admin.NodeChecks, error) {
	type precheckRequest struct {
		Request
		AllDatabases bool `json:"all_databases,omitempty"`
	}
	ctx, cancel := context.WithTimeout(ctx, PrecheckWait)
	defer cancel()
	all := make([]admin.NodeChecks, len(nodes))
	var g errgroup.Group
	for i, n := range nodes {
		g.Go(func() error {
			all[i] = admin.NodeChecks{NodeID: n.ID, Peer: n.Peer}
			err := n.Admin.Call(ctx, "precheck", precheckRequest{Request{cluster, n.ID, nodes}, allDatabases}, &all[i])
			all[i].NodeID, all[i].Peer = n.ID, n.Peer
			demandRules(all[i])
			if err != nil {
				all[i].Err = err.Error()
			}
			return err
		})
	}
	if err := g.Wait(); errors.Is(err, admin.ErrNotReachable) {
		return all, admin.ErrNotReachable
	}
	all = compare(all)
	for _, one := range all {
		if !one.OK() {
			return all, admin.ErrPrecheck
		}
	}
	return all, nil
}

// compare adds what must be equal on all nodes, as the checks of node 0.
func compare(all []admin.NodeChecks) []admin.NodeChecks {
	facts := map[mtm.NodeID]schema.Facts{}
	for i := range all {
		if f := all[i].Facts; f != nil {
			facts[mtm.NodeID(all[i].NodeID)] = *f
		}
		all[i].Facts = nil
	}
	if len(facts) < 2 {
		return all
	}
	together := admin.NodeChecks{Peer: "all nodes"}
	for _, c := range schema.Compare(facts) {
		together.Checks = append(together.Checks, admin.Check{Name: c.Name, OK: c.OK, Severity: string(c.Severity), Detail: c.Detail, Fix: c.Fix})
	}
	together.Checks = append(together.Checks, occupiedTwice(all)...)
	return append(all, together)
}

// occupiedTwice refuses a database that has objects on two nodes: one would be replaced by a copy of the other.
func occupiedTwice(all []admin.NodeChecks) (failed []admin.Check) {
	first := map[string]int{}
	for _, n := range all {
		for _, name := range n.Occupied {
			if other, taken := first[name]; taken {
				failed = append(failed, admin.Check{
					Name: "databases", Severity: "fatal", Detail: fmt.Sprintf("nodes %d and %d each have objects in database %q", other, n.NodeID, name),
					Fix: "Drop or rename it on one of them.",
				})
			}
			first[name] = n.NodeID
		}
	}
	return failed
}

// Init joins nodes into a cluster and returns when all serve. Prerequisites must have been checked. If any node cannot
// be joined, those done and the one that failed are rolled back, and the error says what failed, and whether anything
// could not be undone. Once all are joined there is a cluster, and nothing is undone any more. If an earlier Init of the
// same nodes was cut off, this one completes it.
func Init(ctx context.Context, cluster string, nodes []admin.Node) error {
	return InitRouted(ctx, cluster, nodes, schema.RouteLocal)
}

// initRequest is the argument of the call init.
type initRequest struct {
	Request
	Route schema.Route `json:"route,omitempty"`
}

// InitRouted is Init for a cluster with that route.
func InitRouted(ctx context.Context, cluster string, nodes []admin.Node, route schema.Route) error {
	ctx, cancel := context.WithTimeout(ctx, initWait)
	defer cancel()
	nodes = slices.Clone(nodes)
	for i := range nodes {
		FindClients(ctx, &nodes[i])
	}
	var made []admin.Node // by this command: what another one made is not ours to undo
	for _, n := range nodes {
		var was struct {
			Kept  bool         `json:"kept"` // as an earlier command made it
			Route schema.Route `json:"route"`
		}
		err := n.Admin.Call(ctx, "init", initRequest{Request{cluster, n.ID, nodes}, route}, &was)
		if !was.Kept && !errors.Is(err, admin.ErrMember) && !errors.Is(err, admin.ErrAdding) {
			made = append(made, n)
		}
		if err == nil && was.Route.String() != route.String() {
			err = fmt.Errorf("it has route %s: an earlier init-cluster had another --route", was.Route.String())
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("node %d (%s) could not be made part of the cluster: %w", n.ID, n.Peer, err)
		if left := rollback(ctx, cluster, nodes, made); left != nil {
			return fmt.Errorf("%w\nand it could not be undone everywhere:\n%w", err, left)
		}
		return fmt.Errorf("%w\nAll nodes were rolled back", err)
	}
	return serve(ctx, nodes)
}

// serve ends the nodes' wait for a cluster, and waits until they are online.
func serve(ctx context.Context, nodes []admin.Node) error {
	starting, cancel := context.WithTimeout(context.WithoutCancel(ctx), AskWait) // an interrupt comes too late
	defer cancel()
	var g errgroup.Group
	for _, n := range nodes {
		g.Go(func() error {
			// The daemon changes over to another listener, which may cut the answer off.
			if err := n.Admin.Call(starting, "start", nil, nil); err != nil && !errors.Is(err, admin.ErrNotReachable) {
				return fmt.Errorf("node %d (%s) is part of the cluster but did not start to serve: %w (restart its mtmd)", n.ID, n.Peer, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	// The first two that meet may exclude the third, which is online until it learns of that. So all must be in one generation.
	var newest uint64
	for agreeing, i := 0, 0; agreeing < len(nodes); agreeing, i = agreeing+1, i+1 {
		generation, err := waitOnline(ctx, nodes[i%len(nodes)], newest)
		if err != nil {
			return err
		}
		if generation > newest {
			newest, agreeing = generation, 0
		}
	}
	return nil
}

// waitOnline asks a node until it says that it is online, in generation least or a later one, and returns which.
func waitOnline(ctx context.Context, n admin.Node, least uint64) (uint64, error) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		var st struct {
			Status string `json:"status"`
			GenNum uint64 `json:"gen_num"`
		}
		err := n.Admin.Call(ctx, "status", nil, &st)
		if err == nil && st.Status == "online" && st.GenNum >= least {
			return st.GenNum, nil
		}
		select {
		case <-ctx.Done():
			return 0, fmt.Errorf("node %d (%s) is part of the cluster but not online yet: its status is %q (%w): see its log", n.ID, n.Peer, st.Status, errors.Join(err, ctx.Err()))
		case <-tick.C:
		}
	}
}

// rollback undoes init on those nodes, also when the caller has given up meanwhile.
func rollback(ctx context.Context, cluster string, nodes, done []admin.Node) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), PrecheckWait)
	defer cancel()
	var all error
	for _, n := range done {
		if err := n.Admin.Call(ctx, "rollback_init", Request{cluster, n.ID, nodes}, nil); err != nil {
			all = errors.Join(all, fmt.Errorf("  node %d (%s): %w (restart its mtmd and run init-cluster again)", n.ID, n.Peer, err))
		}
	}
	return all
}

// Failed is what is wrong, one line per check, for an error message.
func Failed(all []admin.NodeChecks) string {
	var b strings.Builder
	for _, n := range all {
		if n.Err != "" {
			fmt.Fprintf(&b, "node %d (%s): %s\n", n.NodeID, n.Peer, n.Err)
		}
		for _, c := range n.Checks {
			if c.Fatal() {
				fmt.Fprintf(&b, "node %d (%s): %s: %s; %s\n", n.NodeID, n.Peer, c.Name, c.Detail, c.Fix)
			}
		}
	}
	return strings.TrimRight(b.String(), "\n")
}
