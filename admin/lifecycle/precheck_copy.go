package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"mtm/admin"
	"mtm/internal/mtm"
	"mtm/logrep/initcopy"
)

// precheckCopy asks the nodes that are online, and then the new one, about the copy itself. donor is the node to copy; 0: any.
func precheckCopy(ctx context.Context, fresh admin.Node, nodes []admin.Node, says []MemberStatus, donor int) (own, cluster []admin.Check) {
	needs, cluster := PrecheckDonors(ctx, fresh, nodes, says, donor)
	return askCopy(ctx, fresh, admin.CopyRequest{NewNode: fresh.ID, Peer: fresh.Peer, Needs: needs}).Checks, cluster
}

// PrecheckDonors asks the nodes that are online whether fresh can copy them, and what it needs for that. donor is the node to copy; 0: any.
func PrecheckDonors(ctx context.Context, fresh admin.Node, nodes []admin.Node, says []MemberStatus, donor int) (needs initcopy.Needs, cluster []admin.Check) {
	req := admin.CopyRequest{NewNode: fresh.ID, Peer: fresh.Peer}
	answers := make([]admin.CopyAnswer, len(nodes))
	online := func(i int) bool { return says[i].Status == string(mtm.StatusOnline) }
	var asking sync.WaitGroup
	for i, n := range nodes {
		if online(i) {
			asking.Go(func() { answers[i] = askCopy(ctx, n, req) })
		}
	}
	asking.Wait()
	usable := admin.Check{Name: "donor", Detail: "no node can be copied", Fix: "fix pg_dump on an online node that is not damaged"}
	if donor != 0 {
		usable.Detail, usable.Fix = fmt.Sprintf("node %d cannot be copied", donor), "set --donor to a specified node that is online, is not quarantined, and has a working pg_dump"
	}
	for i, a := range answers {
		noDump := slices.ContainsFunc(a.Checks, func(c admin.Check) bool { return c.Name == admin.CheckPgDump && !c.OK })
		if says[i].mayDonate(says, donor) && !noDump && (donor == 0 || donor == says[i].NodeID) {
			usable = admin.Check{Name: "donor", OK: true, Detail: fmt.Sprintf("node %d can be copied", says[i].NodeID)}
		}
		if len(a.Needs.Extensions)+len(a.Needs.Collations) > 0 {
			needs = a.Needs
		}
		for _, c := range a.Checks {
			if c.Name == admin.CheckPgDump {
				c.Severity = "warning" // another node may do
			}
			c.Name = fmt.Sprintf("node_%d_%s", says[i].NodeID, c.Name)
			cluster = append(cluster, c)
		}
	}
	return needs, append(cluster, usable)
}

// askCopy gives a warning for a node that cannot answer: the copy may succeed all the same.
func askCopy(ctx context.Context, n admin.Node, req admin.CopyRequest) admin.CopyAnswer {
	a, err := n.Admin.PrecheckCopy(ctx, req)
	if err != nil {
		a.Checks = []admin.Check{{Name: "copy", Severity: "warning", Detail: "the node's prerequisites for the copy could not be checked: " + err.Error()}}
	}
	return a
}
