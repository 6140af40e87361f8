package lifecycle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// AddOptions say how a node is added.
type AddOptions struct {
	Cluster  string
	Donor    int // the node to copy; 0: any that is online
	Jobs     int // tables, or parts of large ones, that are copied at once; 0: the node's own default
	Progress func(admin.AddProgress)

	OtherDonors bool // if Donor fails during the copy, another node is copied
	Former      bool // the server has been this node, so a role that the cluster lacks may have been dropped
	Renewal     bool // the node was a member and has given up its data, so a setting that differs does not keep it out
}

// order puts the chosen donor first, and the other online nodes after it. It gives none if the chosen one is not among them.
func (o AddOptions) order(online []admin.Node) []admin.Node {
	at := slices.IndexFunc(online, func(n admin.Node) bool { return n.ID == o.Donor })
	switch {
	case at < 0:
		return nil
	case !o.OtherDonors:
		return online[at : at+1]
	}
	return slices.Concat(online[at:], online[:at])
}

// MemberStatus is what matters of a node's status.
type MemberStatus struct {
	NodeID     int    `json:"node_id"`
	Status     string `json:"status"`
	GenNum     uint64 `json:"gen_num"`
	Members    []int  `json:"gen_members"`
	Configured []int  `json:"gen_configured"`
	Donor      int    `json:"donor"`
	Behind     int64  `json:"bytes_behind"`
	Joining    bool   `json:"joining"`
	Err        error  `json:"-"` // instead of an answer

	Damage overview.Damage `json:"damage"`
}

// mayDonate reports whether a node may be copied, among nodes that say so much. A damaged one may only if all online nodes are damaged, or if the
// operator has chosen it and it is not quarantined.
func (s MemberStatus) mayDonate(says []MemberStatus, chosen int) bool {
	online := func(s MemberStatus) bool { return s.Status == string(mtm.StatusOnline) }
	sound := slices.ContainsFunc(says, func(other MemberStatus) bool { return online(other) && other.Damage == "" })
	return online(s) && (s.Damage == "" || s.Damage != overview.Quarantined && (!sound || s.NodeID == chosen))
}

// hasCopy: the copy was made by an earlier Add, which was cut off.
func hasCopy(ctx context.Context, fresh admin.Node) bool {
	var st MemberStatus
	err := fresh.Admin.Call(ctx, "status", nil, &st)
	return err == nil && st.Joining
}

const (
	introduceWait = 15 * time.Second
	joinPoll      = 200 * time.Millisecond
)

// PrecheckAdd finds out whether fresh may be added to the cluster of nodes. It changes nothing. The error is nil, ErrNotReachable or
// ErrPrecheck, and the answers are complete with each.
func PrecheckAdd(ctx context.Context, cluster string, fresh admin.Node, nodes []admin.Node) ([]admin.NodeChecks, error) {
	return PrecheckAddWith(ctx, fresh, nodes, AddOptions{Cluster: cluster})
}

// PrecheckAddWith is PrecheckAdd for the options that Add will get.
func PrecheckAddWith(ctx context.Context, fresh admin.Node, nodes []admin.Node, o AddOptions) ([]admin.NodeChecks, error) {
	cluster := o.Cluster
	ctx, cancel := context.WithTimeout(ctx, PrecheckWait)
	defer cancel()
	own := admin.NodeChecks{NodeID: fresh.ID, Peer: fresh.Peer}
	nodes, says := AskStatus(ctx, nodes)
	st, donor := findOnline(nodes, says)
	if hasCopy(ctx, fresh) {
		own.Checks = []admin.Check{{Name: "copy", OK: true, Detail: "the node has its copy already"}}
		all := []admin.NodeChecks{own, {Peer: "the cluster", Checks: mayAdd(st, fresh.ID)}}
		if !all[1].OK() {
			return all, admin.ErrPrecheck
		}
		return all, nil
	}
	err := fresh.Admin.Call(ctx, "precheck", Request{cluster, fresh.ID, append(slices.Clone(nodes), fresh)}, &own)
	own.NodeID, own.Peer = fresh.ID, fresh.Peer
	if err != nil {
		own.Err = err.Error()
	}
	if !o.Renewal {
		demandRules(own)
	}
	all := []admin.NodeChecks{own}
	unreachable := errors.Is(err, admin.ErrNotReachable)
	together := admin.NodeChecks{Peer: "the cluster"}
	together.Checks = append(together.Checks, mayAdd(st, fresh.ID)...)
	if donor == nil {
		all = append(all, together)
		if len(nodes) > 0 {
			return all, admin.ErrNotReachable
		}
		return all, admin.ErrPrecheck
	}
	var theirs admin.NodeChecks
	if err := donor.Admin.Call(ctx, "precheck", Request{cluster, donor.ID, nodes}, &theirs); err != nil {
		together.Err = err.Error()
	} else if theirs.Facts == nil {
		together.Checks = append(together.Checks, admin.Check{Name: "database", Detail: fmt.Sprintf("node %d does not report its encoding and locale", st.NodeID),
			Fix: "see its log"})
	}
	if theirs.Facts != nil && own.Facts != nil {
		own.Facts.Results.DropRoleSettings() // they are copied
		facts := map[mtm.NodeID]schema.Facts{mtm.NodeID(st.NodeID): *theirs.Facts, mtm.NodeID(fresh.ID): *own.Facts}
		together.Checks = append(together.Checks, CheckXIDs(fresh.ID, own.NextXID, theirs.NextXID)...)
		together.Checks = append(together.Checks, compareWithCluster(ctx, *donor, facts, o.Renewal)...)
	}
	if own.Facts != nil && !slices.Contains(st.Configured, fresh.ID) {
		target, donors := precheckCopy(ctx, fresh, nodes, says, o.Donor)
		all[0].Checks, together.Checks = append(all[0].Checks, target...), append(together.Checks, donors...)
	}
	all[0].Facts = nil
	all = append(all, together)
	if unreachable {
		return all, admin.ErrNotReachable
	}
	for _, one := range all {
		if !one.OK() {
			return all, admin.ErrPrecheck
		}
	}
	return all, nil
}

// AskStatus asks all nodes at once. Who does not answer is marked as away, and says nothing.
func AskStatus(ctx context.Context, nodes []admin.Node) ([]admin.Node, []MemberStatus) {
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	nodes, says := slices.Clone(nodes), make([]MemberStatus, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			err := n.Admin.Call(ctx, "status", nil, &says[i])
			says[i].Err, nodes[i].Away = err, errors.Is(err, admin.ErrNotReachable)
		})
	}
	asking.Wait()
	return nodes, says
}

// findOnline gives a node that is online, and its status.
func findOnline(nodes []admin.Node, says []MemberStatus) (MemberStatus, *admin.Node) {
	for i, st := range says {
		if st.Status == string(mtm.StatusOnline) {
			return st, &nodes[i]
		}
	}
	return MemberStatus{}, nil
}

// mayAdd is what the cluster itself has to fulfil.
func mayAdd(st MemberStatus, id int) []admin.Check {
	if st.Status == "" {
		return []admin.Check{{Name: "online", Detail: "none of the specified nodes is online", Fix: "specify an online node, or wait until one is online"}}
	}
	checks := []admin.Check{{Name: "online", OK: true, Detail: fmt.Sprintf("node %d is online in generation %d", st.NodeID, st.GenNum)}}
	free := admin.Check{Name: "number", OK: !slices.Contains(st.Configured, id), Detail: fmt.Sprintf("the cluster has nodes %v, the new one is %d", st.Configured, id)}
	if !free.OK {
		free.Fix = "give the new node an unused ID, in its mtmd.toml and certificate; to replace a node, use mtmctl reinit"
	}
	room := admin.Check{Name: "room", OK: len(st.Configured) < mtm.MaxNodes, Detail: fmt.Sprintf("%d of %d nodes", len(st.Configured), mtm.MaxNodes)}
	if !room.OK {
		room.Fix = "drop a node first"
	}
	return append(checks, free, room)
}

// Add makes fresh, whose prerequisites must have been checked, a node of the cluster of nodes, which serve meanwhile. It returns
// when all members serve with it. If that fails, or ctx ends, before the copy is complete, nothing is left behind; later it may be repeated.
func Add(ctx context.Context, fresh admin.Node, nodes []admin.Node, o AddOptions) error {
	if o.Progress == nil {
		o.Progress = func(admin.AddProgress) {}
	}
	FindClients(ctx, &fresh)
	donors, err := Introduce(ctx, fresh, nodes, o.Donor)
	if err == nil && hasCopy(ctx, fresh) {
		return WaitMember(ctx, fresh, nodes, o.Progress)
	}
	if err == nil {
		if o.Donor != 0 {
			donors = o.order(donors)
		}
		if len(donors) == 0 {
			err = errors.New("no donor node is online")
		}
	}
	if err == nil {
		in := map[string]any{"cluster": o.Cluster, "node_id": fresh.ID, "conninfo": fresh.Conninfo, "donors": donors, "jobs": o.Jobs, "former": o.Former}
		err = fresh.Admin.Watch(ctx, "add", in, func(part []byte) error {
			var p admin.AddProgress
			if err := json.Unmarshal(part, &p); err != nil {
				return err
			}
			o.Progress(p)
			return nil
		})
	}
	if errors.Is(err, admin.ErrNotReachable) && len(donors) > 0 && ctx.Err() == nil {
		return fmt.Errorf("node %d (%s): %w: start its mtmd, which rolls back or completes the operation, and run add-node again", fresh.ID, fresh.Peer, err)
	}
	if errors.Is(err, admin.ErrAdding) { // the nodes must go on knowing of it
		return fmt.Errorf("node %d (%s): %w: wait for it", fresh.ID, fresh.Peer, err)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("node %d (%s) was not added: %w", fresh.ID, fresh.Peer, err), withdraw(ctx, fresh, nodes))
	}
	// Another add-node of this node that failed meanwhile took it back. Who refuses has it as a member already; WaitMember tells the rest.
	_, _ = Introduce(ctx, fresh, nodes, o.Donor)
	return WaitMember(ctx, fresh, nodes, o.Progress)
}

// Introduce tells the nodes of the new one, and gives those that may be copied. Who is out of reach hears of it later, from the others.
func Introduce(ctx context.Context, fresh admin.Node, nodes []admin.Node, chosen int) (donors []admin.Node, err error) {
	nodes, says := AskStatus(ctx, nodes)
	ctx, cancel := context.WithTimeout(ctx, introduceWait)
	defer cancel()
	for i, n := range nodes {
		st := says[i]
		if st.Err != nil && !n.Away {
			return nil, fmt.Errorf("node %d (%s): %w", n.ID, n.Peer, st.Err)
		}
		if !slices.Contains(st.Configured, st.NodeID) {
			continue // is away, was dropped, or belongs to no cluster
		}
		failed := n.Admin.Call(ctx, "introduce", map[string]any{"id": fresh.ID, "peer": fresh.Peer, "conninfo": fresh.Conninfo}, nil)
		switch {
		case errors.Is(failed, admin.ErrNotReachable):
			continue
		case failed != nil:
			return nil, fmt.Errorf("node %d (%s): %w", st.NodeID, n.Peer, failed)
		}
		if st.mayDonate(says, chosen) {
			donors = append(donors, admin.Node{ID: st.NodeID, Peer: n.Peer})
		}
	}
	if len(donors) == 0 {
		return nil, admin.ErrNotReachable
	}
	return donors, nil
}

// withdraw undoes Introduce.
func withdraw(ctx context.Context, fresh admin.Node, nodes []admin.Node) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), introduceWait)
	defer cancel()
	errs := make([]error, len(nodes))
	var telling sync.WaitGroup
	for i, n := range nodes {
		telling.Go(func() { errs[i] = n.Admin.Call(ctx, "forget", map[string]any{"id": fresh.ID}, nil) })
	}
	telling.Wait()
	var left []string
	for i, err := range errs {
		if err != nil && !errors.Is(err, admin.ErrNotReachable) {
			left = append(left, fmt.Sprintf("%s: %v", nodes[i].Peer, err))
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("some nodes still list the new node as a peer (run add-node again, or ignore this): %s", strings.Join(left, "; "))
	}
	return nil
}

// WaitMember waits until the new node serves, and the others that are in reach with it.
func WaitMember(ctx context.Context, fresh admin.Node, nodes []admin.Node, progress func(admin.AddProgress)) error {
	tick := time.NewTicker(joinPoll)
	defer tick.Stop()
	for {
		var st MemberStatus
		err := fresh.Admin.Call(ctx, "status", nil, &st)
		if err == nil && st.Status == string(mtm.StatusOnline) && slices.Contains(st.Configured, fresh.ID) && serveWith(ctx, st, nodes) {
			return nil
		}
		if err == nil && st.Status != string(mtm.StatusOnline) {
			progress(admin.AddProgress{Phase: "catching up", Donor: st.Donor, Bytes: st.Behind})
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("node %d (%s) has its copy but is not a member yet: its status is %q (%w); it keeps trying to join: see its log, and mtmctl status",
				fresh.ID, fresh.Peer, st.Status, errors.Join(err, ctx.Err()))
		case <-tick.C:
		}
	}
}

// serveWith: the members that can be asked are online in the generation of st.
func serveWith(ctx context.Context, st MemberStatus, nodes []admin.Node) bool {
	_, says := AskStatus(ctx, nodes)
	for _, other := range says {
		if !slices.Contains(st.Members, other.NodeID) {
			continue
		}
		if other.GenNum < st.GenNum || other.Status != string(mtm.StatusOnline) {
			return false
		}
	}
	return true
}
