package runbook

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"

	"mtm/admin"
	"mtm/admin/lifecycle"
)

// Address is a node's entry in the list that all nodes keep.
type Address struct {
	ID       int    `json:"id"`
	Peer     string `json:"peer"`
	Conninfo string `json:"conninfo"`
	Since    uint64 `json:"since,omitempty"` // of two entries, that with the higher one counts
	Moves    uint64 `json:"moves,omitempty"` // and then this
}

// addresses is what the method roster takes and answers. A node merges it into its own, and passes the result on to those that it reaches.
type addresses struct {
	Nodes []Address `json:"nodes"`
}

// Move is a change of addresses.
type Move struct {
	Nodes []Address `json:"nodes"` // as they will be
	Away  []int     `json:"away"`  // the nodes that were not told, and hear of it from the others

	tell []admin.Node
}

// PlanMove checks that each of moved answers at its new address. It changes nothing. dial prepares to call a further node.
func PlanMove(ctx context.Context, moved []admin.Node, dial func(Address) (*admin.Conn, error)) (Move, error) {
	ctx, cancel := context.WithTimeout(ctx, lifecycle.PrecheckWait)
	defer cancel()
	plan, known := Move{Away: []int{}, tell: slices.Clone(moved)}, map[int]Address{}
	var configured []int
	for i := range plan.tell {
		n := &plan.tell[i]
		var says lifecycle.MemberStatus
		if err := n.Admin.Call(ctx, "status", nil, &says); err != nil {
			return plan, fmt.Errorf("node %d must run at its new address: %w", n.ID, err)
		}
		if !slices.Contains(says.Configured, n.ID) {
			return plan, fmt.Errorf("node %d (%s) is not running as part of a cluster; for an empty one use add-node or reinit: %w", n.ID, n.Peer, admin.ErrPrecheck)
		}
		if err := readAddresses(ctx, *n, known); err != nil {
			return plan, err
		}
		lifecycle.FindClients(ctx, n)
		if old := known[n.ID]; hostOf(old.Peer) != hostOf(n.Peer) && clientHost(n.Conninfo) == hostOf(old.Peer) {
			return plan, fmt.Errorf("node %d still sends clients to %s: change peer_advertise and listen in its settings, and restart its mtmd: %w", n.ID, n.Conninfo, admin.ErrPrecheck)
		}
		configured = append(configured, says.Configured...)
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(configured))) {
		if slices.ContainsFunc(moved, func(n admin.Node) bool { return n.ID == id }) {
			continue
		}
		other, err := dial(known[id])
		if err != nil {
			return plan, err
		}
		n := admin.Node{ID: id, Peer: known[id].Peer, Admin: other}
		if err := readAddresses(ctx, n, known); errors.Is(err, admin.ErrNotReachable) {
			plan.Away = append(plan.Away, id)
		} else if err != nil {
			return plan, err
		} else {
			plan.tell = append(plan.tell, n)
		}
	}
	for _, n := range plan.tell[:len(moved)] {
		plan.Nodes = append(plan.Nodes, Address{ID: n.ID, Peer: n.Peer, Conninfo: n.Conninfo, Since: known[n.ID].Since, Moves: known[n.ID].Moves + 1})
	}
	return plan, nil
}

// readAddresses adds what is newer in a node's list.
func readAddresses(ctx context.Context, n admin.Node, known map[int]Address) error {
	ctx, cancel := context.WithTimeout(ctx, lifecycle.AskWait)
	defer cancel()
	var theirs addresses
	if err := n.Admin.Call(ctx, "roster", addresses{}, &theirs); err != nil {
		return fmt.Errorf("node %d: %w", n.ID, err)
	}
	for _, a := range theirs.Nodes {
		if old, has := known[a.ID]; !has || a.Since > old.Since || a.Since == old.Since && a.Moves > old.Moves {
			known[a.ID] = a
		}
	}
	return nil
}

// Apply tells the nodes. After an error a new plan completes it.
func (m Move) Apply(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lifecycle.PrecheckWait)
	defer cancel()
	for _, n := range m.tell {
		var theirs addresses
		if err := n.Admin.Call(ctx, "roster", addresses{m.Nodes}, &theirs); err != nil {
			return fmt.Errorf("node %d: %w", n.ID, err)
		}
		for _, a := range m.Nodes {
			if !slices.Contains(theirs.Nodes, a) {
				return fmt.Errorf("node %d has not taken the address of node %d: run the command again", n.ID, a.ID)
			}
		}
	}
	return nil
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func clientHost(conninfo string) string {
	u, err := url.Parse(conninfo)
	if err != nil {
		return ""
	}
	return u.Hostname()
}
