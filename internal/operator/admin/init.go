package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"mtm"
	"mtm/sql/schema"
)

// Caller calls one method of a node's admin service: in and out are what JSON carries; either may be nil.
type Caller interface {
	Call(ctx context.Context, method string, in, out any) error
}

// Node is one node to be joined.
type Node struct {
	ID       int    `json:"id"`
	Peer     string `json:"peer"`               // host:port where other nodes and mtmctl reach its mtmd
	Conninfo string `json:"conninfo,omitempty"` // how clients are told to reach it; empty: the node says
	Away     bool   `json:"away,omitempty"`     // it did not answer us: others need not reach it either
	Admin    Caller `json:"-"`
}

// findClients asks the node how clients reach it, unless that was given. It may not know.
func (n *Node) findClients(ctx context.Context) {
	if n.Conninfo == "" {
		var says struct {
			Conninfo string `json:"conninfo"`
		}
		_ = n.Admin.Call(ctx, "status", nil, &says)
		n.Conninfo = says.Conninfo
	}
}

// Check is one prerequisite of one node.
type Check struct {
	Name     string `json:"name"`
	OK       bool   `json:"ok"`
	Severity string `json:"severity,omitempty"` // "warning": the cluster can be made all the same
	Detail   string `json:"detail"`
	Fix      string `json:"fix,omitempty"` // what to do about it, when not OK
}

// Fatal reports whether the check forbids the cluster.
func (c Check) Fatal() bool { return !c.OK && c.Severity != "warning" }

// NodeChecks is what one node's mtmd found, or Err when it could not be asked.
type NodeChecks struct {
	NodeID int     `json:"node_id"`
	Peer   string  `json:"peer"`
	Checks []Check `json:"checks"`
	Err    string  `json:"error,omitempty"`

	Facts   *schema.Facts `json:"facts,omitempty"`    // what is compared between nodes
	NextXID uint64        `json:"next_xid,omitempty"` // of its server, with the epoch; 0: not known

	Occupied []string `json:"occupied,omitempty"` // of PrecheckAll: the databases beside the home that are not empty
}

// OK reports whether the node may be joined.
func (n NodeChecks) OK() bool {
	for _, c := range n.Checks {
		if c.Fatal() {
			return false
		}
	}
	return n.Err == ""
}

// Errors by which the caller chooses an exit code.
var (
	ErrNotReachable = errors.New("a node cannot be reached")
	ErrPrecheck     = errors.New("a prerequisite is not met; nothing was changed")
)

// request is what a node is told of the cluster to be.
type request struct {
	Cluster string `json:"cluster"`
	NodeID  int    `json:"node_id"`
	Nodes   []Node `json:"nodes"`
}

const (
	precheckWait = 60 * time.Second
	initWait     = 120 * time.Second
)

// Precheck asks every node for its prerequisites, all at once. The error is nil, ErrNotReachable or ErrPrecheck, and
// the answers are complete with each.
func Precheck(ctx context.Context, cluster string, nodes []Node) ([]NodeChecks, error) {
	return precheck(ctx, cluster, nodes, false)
}

// PrecheckAll is Precheck for a cluster that is to replicate all databases.
func PrecheckAll(ctx context.Context, cluster string, nodes []Node) ([]NodeChecks, error) {
	return precheck(ctx, cluster, nodes, true)
}

func precheck(ctx context.Context, cluster string, nodes []Node, allDatabases bool) ([]NodeChecks, error) {
	type precheckRequest struct {
		request
		AllDatabases bool `json:"all_databases,omitempty"`
	}
	ctx, cancel := context.WithTimeout(ctx, precheckWait)
	defer cancel()
	all := make([]NodeChecks, len(nodes))
	var g errgroup.Group
	for i, n := range nodes {
		g.Go(func() error {
			all[i] = NodeChecks{NodeID: n.ID, Peer: n.Peer}
			err := n.Admin.Call(ctx, "precheck", precheckRequest{request{cluster, n.ID, nodes}, allDatabases}, &all[i])
			all[i].NodeID, all[i].Peer = n.ID, n.Peer
			if err != nil {
				all[i].Err = err.Error()
			}
			return err
		})
	}
	if err := g.Wait(); errors.Is(err, ErrNotReachable) {
		return all, ErrNotReachable
	}
	all = compare(all)
	for _, one := range all {
		if !one.OK() {
			return all, ErrPrecheck
		}
	}
	return all, nil
}

// compare adds what must be equal on all nodes, as the checks of node 0.
func compare(all []NodeChecks) []NodeChecks {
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
	together := NodeChecks{Peer: "all nodes"}
	for _, c := range schema.Compare(facts) {
		together.Checks = append(together.Checks, Check{Name: c.Name, OK: c.OK, Severity: string(c.Severity), Detail: c.Detail, Fix: c.Fix})
	}
	together.Checks = append(together.Checks, occupiedTwice(all)...)
	return append(all, together)
}

// Init joins nodes into a cluster and returns when all serve. Prerequisites must have been checked. If any node cannot
// be joined, those done and the one that failed are rolled back, and the error says what failed, and whether anything
// could not be undone. Once all are joined there is a cluster, and nothing is undone any more. If an earlier Init of the
// same nodes was cut off, this one completes it.
func Init(ctx context.Context, cluster string, nodes []Node) error {
	return InitRouted(ctx, cluster, nodes, schema.RouteLocal)
}

// initRequest is the argument of the call init.
type initRequest struct {
	request
	Route schema.Route `json:"route,omitempty"`
}

// InitRouted is Init for a cluster with that route.
func InitRouted(ctx context.Context, cluster string, nodes []Node, route schema.Route) error {
	ctx, cancel := context.WithTimeout(ctx, initWait)
	defer cancel()
	nodes = slices.Clone(nodes)
	for i := range nodes {
		nodes[i].findClients(ctx)
	}
	var made []Node // by this command: what another one made is not ours to undo
	for _, n := range nodes {
		var was struct {
			Kept  bool         `json:"kept"`  // as an earlier command made it
			Route schema.Route `json:"route"` // empty: the node is too old to say
		}
		err := n.Admin.Call(ctx, "init", initRequest{request{cluster, n.ID, nodes}, route}, &was)
		if !was.Kept && !errors.Is(err, ErrMember) && !errors.Is(err, ErrAdding) {
			made = append(made, n)
		}
		if err == nil && was.Route.String() != route.String() {
			err = fmt.Errorf("it has route %s: its mtmd is too old, or an earlier init-cluster had another --route", was.Route.String())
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
func serve(ctx context.Context, nodes []Node) error {
	starting, cancel := context.WithTimeout(context.WithoutCancel(ctx), askWait) // an interrupt comes too late
	defer cancel()
	var g errgroup.Group
	for _, n := range nodes {
		g.Go(func() error {
			// The daemon changes over to another listener, which may cut the answer off.
			if err := n.Admin.Call(starting, "start", nil, nil); err != nil && !errors.Is(err, ErrNotReachable) {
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
func waitOnline(ctx context.Context, n Node, least uint64) (uint64, error) {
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
func rollback(ctx context.Context, cluster string, nodes, done []Node) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), precheckWait)
	defer cancel()
	var all error
	for _, n := range done {
		if err := n.Admin.Call(ctx, "rollback_init", request{cluster, n.ID, nodes}, nil); err != nil {
			all = errors.Join(all, fmt.Errorf("  node %d (%s): %w (restart its mtmd and run init-cluster again)", n.ID, n.Peer, err))
		}
	}
	return all
}

// Failed is what is wrong, one line per check, for an error message.
func Failed(all []NodeChecks) string {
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
