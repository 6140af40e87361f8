package runbook

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/internal/mtm"
)

// standing is what a node's status says of its place in the cluster.
type standing struct {
	lifecycle.MemberStatus
	Online   []int `json:"gen_members_online"`
	CountsOn []int `json:"counts_on"`
	Paused   bool  `json:"paused"`
}

func (s standing) online() bool { return s.Status == string(mtm.StatusOnline) }

// askStandings asks all nodes at once.
func askStandings(ctx context.Context, nodes []admin.Node) []standing {
	ctx, cancel := context.WithTimeout(ctx, lifecycle.AskWait)
	defer cancel()
	says := make([]standing, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() { says[i].Err = n.Admin.Call(ctx, "status", nil, &says[i]) })
	}
	asking.Wait()
	return says
}

// newestOnline is the standing of a node other than id that is online in the highest generation; its GenNum is 0 if there is none.
func newestOnline(says []standing, id int) (newest standing) {
	for _, s := range says {
		if s.online() && s.NodeID != id && s.GenNum > newest.GenNum {
			newest = s
		}
	}
	return newest
}

// noneAnswers is the error of the first node if none has answered.
func noneAnswers(says []standing) error {
	if len(says) == 0 || slices.ContainsFunc(says, func(s standing) bool { return s.Err == nil }) {
		return nil
	}
	return says[0].Err
}

// DropPlan is what PrecheckDrop finds.
type DropPlan struct {
	Checks    []admin.Check `json:"checks"`
	Remaining []int         `json:"remaining"` // the nodes that would stay configured
}

// PrecheckDrop finds out whether Drop would succeed now. It changes nothing. The plan is complete with ErrPrecheck too.
func PrecheckDrop(ctx context.Context, nodes []admin.Node, id int) (DropPlan, error) {
	others := lifecycle.Without(nodes, id)
	if len(others) == 0 {
		return DropPlan{}, fmt.Errorf("%w: specify a node other than %d with --node", lifecycle.ErrDropsItself, id)
	}
	says := askStandings(ctx, others)
	if err := noneAnswers(says); err != nil {
		return DropPlan{}, err
	}
	cluster := newestOnline(says, id)
	plan := DropPlan{Checks: []admin.Check{checkOnline(cluster, id)}, Remaining: except(cluster.Configured, id)}
	if cluster.GenNum != 0 {
		plan.Checks = append(plan.Checks,
			required("number", slices.Contains(cluster.Configured, id), fmt.Sprintf("the cluster has nodes %v", cluster.Configured), "specify one of them"))
		plan.Checks = append(plan.Checks, checkRemaining(cluster, says, id)...)
	}
	if slices.ContainsFunc(plan.Checks, admin.Check.Fatal) {
		return plan, admin.ErrPrecheck
	}
	return plan, nil
}

func checkOnline(cluster standing, id int) admin.Check {
	if cluster.GenNum == 0 {
		return required("online", false, fmt.Sprintf("none of the specified nodes other than %d is online", id),
			"if elections are paused, run mtmctl resume; else bring a majority of the nodes online, or see mtmctl force-quorum if it is lost for good")
	}
	return required("online", true, fmt.Sprintf("node %d is online in generation %d", cluster.NodeID, cluster.GenNum), "")
}

// checkRemaining is what the nodes that stay must fulfil for a change of the configured nodes.
func checkRemaining(cluster standing, says []standing, id int) []admin.Check {
	online, rest := except(cluster.Online, id), except(cluster.Configured, id)
	var paused []int
	for _, s := range says {
		if s.Paused && slices.Contains(cluster.Members, s.NodeID) {
			paused = append(paused, s.NodeID)
		}
	}
	return []admin.Check{
		required("majority", 2*len(online) > len(rest), fmt.Sprintf("of the remaining nodes %v, nodes %v are online", rest, online),
			"bring a majority of the remaining nodes online, or drop those that are lost first"),
		required("elections", len(paused) == 0, fmt.Sprintf("nodes with paused elections: %v", paused), "run mtmctl resume"),
	}
}

// required is a prerequisite without which nothing is done.
func required(name string, ok bool, detail, fix string) admin.Check {
	if ok {
		fix = ""
	}
	return admin.Check{Name: name, OK: ok, Detail: detail, Fix: fix}
}

func except(ids []int, id int) []int {
	return slices.DeleteFunc(append([]int{}, ids...), func(other int) bool { return other == id })
}
