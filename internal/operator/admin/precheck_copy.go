package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"mtm"
	"mtm/logrep/initcopy"
)

// CopyRequest asks a node, by Operator.PrecheckCopy, what its part in the copy to a new node would fail on.
type CopyRequest struct {
	NewNode int
	Peer    string         // of the new node
	Needs   initcopy.Needs // for the new node: what a donor answered
}

// CopyAnswer is the answer to a CopyRequest.
type CopyAnswer struct {
	Checks []Check
	Needs  initcopy.Needs // of a donor
}

// CheckPgDump names the one prerequisite that only the node that is copied has to meet.
const CheckPgDump = "pg_dump"

// precheckCopy asks the nodes that are online, and then the new one, about the copy itself. donor is the node to copy; 0: any.
func precheckCopy(ctx context.Context, fresh Node, nodes []Node, says []memberStatus, donor int) (own, cluster []Check) {
	needs, cluster := precheckDonors(ctx, fresh, nodes, says, donor)
	return askCopy(ctx, fresh, CopyRequest{NewNode: fresh.ID, Peer: fresh.Peer, Needs: needs}).Checks, cluster
}

// precheckDonors is the part of precheckCopy that does not ask the new node.
func precheckDonors(ctx context.Context, fresh Node, nodes []Node, says []memberStatus, donor int) (needs initcopy.Needs, cluster []Check) {
	req := CopyRequest{NewNode: fresh.ID, Peer: fresh.Peer}
	answers := make([]CopyAnswer, len(nodes))
	online := func(i int) bool { return says[i].Status == string(mtm.StatusOnline) }
	var asking sync.WaitGroup
	for i, n := range nodes {
		if online(i) {
			asking.Go(func() { answers[i] = askCopy(ctx, n, req) })
		}
	}
	asking.Wait()
	usable := Check{Name: "donor", Detail: "no node can be copied", Fix: "fix pg_dump on an online node that is not damaged"}
	if donor != 0 {
		usable.Detail, usable.Fix = fmt.Sprintf("node %d cannot be copied", donor), "set --donor to a specified node that is online, is not quarantined, and has a working pg_dump"
	}
	for i, a := range answers {
		noDump := slices.ContainsFunc(a.Checks, func(c Check) bool { return c.Name == CheckPgDump && !c.OK })
		if says[i].mayDonate(says, donor) && !noDump && (donor == 0 || donor == says[i].NodeID) {
			usable = Check{Name: "donor", OK: true, Detail: fmt.Sprintf("node %d can be copied", says[i].NodeID)}
		}
		if len(a.Needs.Extensions)+len(a.Needs.Collations) > 0 {
			needs = a.Needs
		}
		for _, c := range a.Checks {
			if c.Name == CheckPgDump {
				c.Severity = "warning" // another node may do
			}
			c.Name = fmt.Sprintf("node_%d_%s", says[i].NodeID, c.Name)
			cluster = append(cluster, c)
		}
	}
	return needs, append(cluster, usable)
}

// askCopy gives a warning for a node that cannot answer, as an older mtmd cannot: the copy may succeed all the same.
func askCopy(ctx context.Context, n Node, req CopyRequest) (a CopyAnswer) {
	err := errors.New("the connection does not support this check")
	if node, ok := n.Admin.(Operator); ok {
		a, err = node.PrecheckCopy(ctx, req)
	}
	if err != nil {
		a.Checks = []Check{{Name: "copy", Severity: "warning", Detail: "the node's prerequisites for the copy could not be checked: " + err.Error()}}
	}
	return a
}
