package runbook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgconf"
	"mtm/internal/pg/xidskip"
	"mtm/logrep/initcopy"
	"mtm/sql/schema"
)

// ReinitOptions say how a node gets its fresh copy.
type ReinitOptions struct {
	lifecycle.AddOptions
	Report func(line string) // is told each step, and what it waits for; may be nil

	DiscardLocalData    bool // go on although no other node has some of the data
	DiscardDirectWrites bool // go on although writes have bypassed the node's gateway
	SkipRehearsal       bool // destroy the old copy without a proof that a new one can be made
}

func (o ReinitOptions) report(format string, args ...any) {
	if o.Report != nil {
		o.Report(fmt.Sprintf(format, args...))
	}
}

// ReinitPlan is what Reinit will do. What an interrupted run has done already is left out.
type ReinitPlan struct {
	Nodes       []admin.NodeChecks `json:"nodes"`
	Drop        bool               `json:"drop"`    // the node is still configured
	Discard     bool               `json:"discard"` // its database and journal are destroyed
	Copy        bool               `json:"copy"`    // false: it has its fresh copy, and only has to catch up
	Database    string             `json:"database,omitempty"`
	Bytes       int64              `json:"bytes"`                     // of that database
	LocalTables []string           `json:"local_tables,omitempty"`    // local and unlogged tables, whose rows are lost with it
	Others      []string           `json:"other_databases,omitempty"` // the replicated ones, which go with it
	Problem     string             `json:"problem,omitempty"`         // why the node's mtmd refuses to start

	system string          // of the node's PostgreSQL
	locale initcopy.Locale // of the cluster
	peers  []admin.Node    // the other nodes of the cluster

	hasData bool // Discard destroys more than an empty database
}

const (
	reachWait  = 30 * time.Second // for an mtmd that a service manager is restarting
	reinitPoll = 100 * time.Millisecond
	// settleAsks is how often the nodes are asked while one seems apart: the answers may be from before and after an election.
	settleAsks = 20
)

// PlanReinit finds out whether node may get a fresh copy from the others. It changes nothing. With ErrPrecheck the plan has the checks.
func PlanReinit(ctx context.Context, node admin.Node, others []admin.Node, o ReinitOptions) (plan ReinitPlan, err error) {
	if err := noneAnswers(askStandings(ctx, others)); err != nil {
		return plan, err
	}
	state, err := awaitCopy(ctx, node, admin.InspectRequest{}, o)
	if err != nil {
		return plan, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*lifecycle.PrecheckWait)
	defer cancel()
	cluster, says := askSettled(ctx, append(slices.Clone(others), node), node.ID)
	together := admin.NodeChecks{Peer: "the cluster", Checks: checkCluster(cluster, says, node.ID)}
	for i, n := range others {
		if slices.Contains(cluster.Configured, n.ID) && (says[i].Err != nil || says[i].Configured != nil) {
			plan.peers = append(plan.peers, n)
		}
	}
	plan.Drop = slices.Contains(cluster.Configured, node.ID)
	plan.Copy = plan.Drop || state.Phase != admin.CopyJoining
	own := admin.NodeChecks{NodeID: node.ID, Peer: node.Peer}
	if together.OK() && plan.Copy {
		var donors []admin.Check
		if own.Checks, donors, err = plan.checkCopy(ctx, node, len(except(cluster.Configured, node.ID))+1, o); err != nil {
			return plan, err
		}
		together.Checks = append(together.Checks, donors...)
	}
	plan.Nodes = []admin.NodeChecks{own, together}
	if !own.OK() || !together.OK() {
		return plan, admin.ErrPrecheck
	}
	return plan, nil
}

// checkCluster makes sure that nodes other than id hold every commit, and can go on without it.
func checkCluster(cluster standing, says []standing, id int) []admin.Check {
	checks := []admin.Check{checkOnline(cluster, id)}
	if cluster.GenNum == 0 {
		return checks
	}
	silent := except(cluster.Members, id)
	for _, s := range says {
		if s.Err == nil {
			silent = except(silent, s.NodeID)
		}
	}
	apart := apartFrom(cluster, says, id)
	checks = append(checks,
		required("members", len(silent) == 0, fmt.Sprintf("members that are not specified or do not answer: %v", silent), "specify all nodes with --node"),
		required("same_cluster", len(apart) == 0, fmt.Sprintf("nodes that may have commits which node %d lacks: %v", cluster.NodeID, apart),
			"see mtmctl status; stop the nodes that do not belong to the cluster that you keep"))
	return append(checks, checkRemaining(cluster, says, id)...)
}

// apartFrom lists the nodes that may have commits which cluster lacks.
func apartFrom(cluster standing, says []standing, id int) (apart []int) {
	for _, s := range says {
		shared := slices.Contains(cluster.Configured, s.NodeID) && slices.Contains(s.Configured, cluster.NodeID)
		ahead := s.NodeID == id && s.Status == string(mtm.StatusIsolated) && s.GenNum > cluster.GenNum
		if s.online() && !shared || ahead {
			apart = append(apart, s.NodeID)
		}
	}
	return apart
}

// askSettled gives what nodes say, and the newest generation that is online without node id.
func askSettled(ctx context.Context, nodes []admin.Node, id int) (cluster standing, says []standing) {
	for asked := 1; ; asked++ {
		says = askStandings(ctx, nodes)
		cluster = newestOnline(says, id)
		if asked == settleAsks || cluster.GenNum == 0 || len(apartFrom(cluster, says, id)) == 0 {
			return cluster, says
		}
		select {
		case <-ctx.Done():
			return cluster, says
		case <-time.After(reinitPoll):
		}
	}
}

// checkCopy asks the donors and the node about the copy itself, and completes the plan.
func (plan *ReinitPlan) checkCopy(ctx context.Context, node admin.Node, nodes int, o ReinitOptions) (own, donors []admin.Check, err error) {
	peers, says := lifecycle.AskStatus(ctx, plan.peers)
	needs, donors := lifecycle.PrecheckDonors(ctx, node, peers, says, o.Donor)
	state, err := awaitCopy(ctx, node, admin.InspectRequest{Nodes: nodes, Needs: needs, DiscardLocalData: o.DiscardLocalData, DiscardDirectWrites: o.DiscardDirectWrites}, o)
	if err != nil {
		return nil, nil, err
	}
	facts := map[mtm.NodeID]schema.Facts{}
	var donor *schema.Facts
	var nextXID uint64
	for i, n := range peers {
		var theirs admin.NodeChecks
		if !n.Away && n.Admin.Call(ctx, "precheck", lifecycle.Request{NodeID: n.ID, Nodes: peers}, &theirs) == nil && theirs.Facts != nil {
			if facts[mtm.NodeID(n.ID)] = *theirs.Facts; says[i].Status == string(mtm.StatusOnline) {
				donor, nextXID = theirs.Facts, max(nextXID, theirs.NextXID)
			}
		}
	}
	if donor == nil {
		return state.Checks, append(donors, required("database", false, "no online node reports its encoding and locale", "see their logs")), nil
	}
	plan.system, plan.locale = state.SystemIdentifier, admin.LocaleOf(*donor)
	plan.Database, plan.Bytes, plan.LocalTables, plan.Problem = state.Database, state.Bytes, state.LocalTables, state.Problem
	plan.Others = state.Others
	plan.Discard = state.Phase != admin.CopyWaiting || !state.Blank || state.Locale != plan.locale
	plan.hasData = state.Exists && !state.Blank
	if state.SystemIdentifier == "" {
		return state.Checks, donors, nil
	}
	if nextXID > xidskip.Far {
		state.Checks = append(state.Checks, lifecycle.CheckXIDs(node.ID, lifecycle.NextXID(ctx, node), nextXID)...)
	}
	return append(state.Checks, compareCopy(state, *donor, facts)...), donors, nil
}

// compareCopy checks the node's server against those of the others.
func compareCopy(state admin.CopyState, donor schema.Facts, all map[mtm.NodeID]schema.Facts) []admin.Check {
	distinct := required("distinct_servers", true, "", "")
	for id, f := range all {
		if f.SystemIdentifier == state.SystemIdentifier {
			distinct = required(distinct.Name, false, fmt.Sprintf("its PostgreSQL is that of node %d, or a copy of it", id),
				"correct the setting postgres in mtmd.toml, or give the node a server of its own, created by initdb")
		}
	}
	sorts := required("same_collation_version", state.Locale != admin.LocaleOf(donor) || state.CollationVersion == donor.CollationVersion,
		fmt.Sprintf("%q here, %q in the cluster", state.CollationVersion, donor.CollationVersion), "use the same operating system release on all nodes")
	strangers := slices.DeleteFunc(slices.Clone(state.Roles), func(role string) bool { return slices.Contains(donor.Roles, role) })
	roles := required("same_roles", len(strangers) == 0, "roles that the cluster lacks, and that stay but cannot log in: "+strings.Join(strangers, ", "),
		"if they were dropped while the node was away, drop them afterwards on a direct connection to its database template1")
	zones := required("same_time_zones", state.ZoneRules == "" || donor.ZoneRules == "" || state.ZoneRules == donor.ZoneRules,
		fmt.Sprintf("rules %s here, %s in the cluster", state.ZoneRules, donor.ZoneRules), pgconf.FixSurroundings(pgconf.ZoneRules))
	roles.Severity, zones.Severity = string(schema.Warning), string(schema.Warning)
	return []admin.Check{distinct, sorts, roles, zones}
}

// awaitCopy inspects the node. It waits reachWait for its mtmd to answer, and until ctx ends while that discards its copy.
func awaitCopy(ctx context.Context, node admin.Node, req admin.InspectRequest, o ReinitOptions) (admin.CopyState, error) {
	heard, said := time.Now(), ""
	for {
		asking, cancel := context.WithTimeout(ctx, lifecycle.PrecheckWait)
		state, err := node.Admin.InspectCopy(asking, req)
		cancel()
		line := said
		switch {
		case err == nil && state.Phase != admin.CopyDiscarding:
			return state, nil
		case err == nil:
			if heard = time.Now(); state.Problem != "" {
				line = fmt.Sprintf("node %d cannot discard its old copy yet: %s", node.ID, state.Problem)
			}
		case !errors.Is(err, admin.ErrNotReachable) || time.Since(heard) > reachWait:
			return state, fmt.Errorf("node %d: %w", node.ID, err)
		case time.Since(heard) > time.Second:
			line = fmt.Sprintf("waiting for mtmd of node %d; start it if it does not run", node.ID)
		}
		if line != said {
			said = line
			o.report("%s", line)
		}
		if err := waitPoll(ctx); err != nil {
			return state, fmt.Errorf("waiting for node %d: %w", node.ID, err)
		}
	}
}

func waitPoll(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(reinitPoll):
		return nil
	}
}
