package uninstall

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/admin"
	"mtm/sql/schema"
)

const (
	inspectWait = time.Minute     // for the inspection of one server
	changeWait  = 5 * time.Second // for an mtmd that has just been started, stopped or dropped
)

// Server is one PostgreSQL, and the way to it.
type Server struct {
	Name              string `json:"server"`
	admin.Uninstaller `json:"-"`
	admin.Installation

	direct bool // it is reached without an mtmd
}

// serves reports whether its mtmd may still commit.
func (s Server) serves() bool {
	return s.Membership == admin.MemberOnline || s.Membership == admin.MemberOffline
}

// Options say how the servers are left.
type Options struct {
	Decisions schema.Decisions
	KeepModes bool // as in schema.Removal
	// Whole demands of a restored server that it has all commits which were acknowledged before its recovery target.
	Whole    bool
	Progress func(line string) // is called before each step
}

// Plan is what Run will do. It must not run if there are problems.
type Plan struct {
	Servers  []Server `json:"servers"`
	Problems []string `json:"problems"`
	Warnings []string `json:"warnings"`

	opts Options
}

// NewPlan inspects the servers, and changes nothing.
func NewPlan(ctx context.Context, servers []Server, o Options) (*Plan, error) {
	p := &Plan{Servers: slices.Clone(servers), Problems: []string{}, Warnings: []string{}, opts: o}
	for i := range p.Servers {
		s := &p.Servers[i]
		var err error
		if s.Installation, err = inspectSteady(ctx, *s); err != nil {
			return nil, fmt.Errorf("%s: %w", s.Name, err)
		}
		s.Prepared = slices.DeleteFunc(s.Prepared, func(t schema.PreparedTransaction) bool { return s.serves() && t.Name == "" }) // mtmd finishes them
		for j, t := range s.Prepared {
			s.Prepared[j].Ending = o.Decisions.Of(t)
		}
	}
	for _, s := range p.Servers {
		p.checkServer(s)
	}
	p.checkTogether()
	p.checkMembers()
	p.checkDecisions()
	return p, nil
}

// inspectSteady gives an mtmd a moment to get where it is going, and PostgreSQL to end the sessions of one that has stopped.
func inspectSteady(ctx context.Context, s Server) (in admin.Installation, err error) {
	patience, cancel := context.WithTimeout(ctx, changeWait)
	defer cancel()
	_ = poll(patience, func() error { // the last inspection counts
		in, err = inspect(ctx, s)
		starting := !s.direct && errors.Is(err, admin.ErrNotReachable)
		if starting || in.Membership == admin.MemberOffline || in.Running && in.Membership == admin.MemberNone {
			return admin.ErrNotReachable
		}
		return nil
	})
	return in, err
}

func inspect(ctx context.Context, s Server) (admin.Installation, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectWait)
	defer cancel()
	in, err := s.InspectInstallation(ctx)
	in.Configured, in.Dependents = append([]int{}, in.Configured...), append([]string{}, in.Dependents...) // not null in JSON
	in.Prepared = append([]schema.PreparedTransaction{}, in.Prepared...)
	return in, err
}

// Empty reports whether no server holds anything of a cluster.
func (p *Plan) Empty() bool {
	return !slices.ContainsFunc(p.Servers, func(s Server) bool {
		return s.Installed || s.Membership != admin.MemberNone || s.Slots+s.Origins+len(s.Prepared) > 0 || s.KeptModes && !p.opts.KeepModes
	})
}

func (p *Plan) refuse(s Server, problem string) { p.Problems = append(p.Problems, s.Name+": "+problem) }

func (p *Plan) checkServer(s Server) {
	switch {
	case s.Standby:
		p.refuse(s, "the server is in recovery. Wait until it has reached its recovery target, then: SELECT pg_promote();")
	case s.Running && s.Membership == admin.MemberNone:
		p.refuse(s, "an mtmd serves this database. Stop it, and give PostgreSQL's own port in --url; or uninstall the running cluster with --node.")
	case s.Membership == admin.MemberOffline && !p.begun():
		p.refuse(s, "the node is not online, and may lack commits. Wait until it is, or drop it; or stop mtmd on all nodes, and use --url.")
	}
	if len(s.Dependents) > 0 {
		p.refuse(s, "these objects would be dropped with schema mtm: "+strings.Join(s.Dependents, ", ")+". "+schema.DependentsFix)
	}
	for _, t := range s.Prepared {
		if t.Ending == schema.EndUndecided {
			p.refuse(s, fmt.Sprintf("role %s has prepared transaction %q, and not ended it. Ask its transaction manager, then name it in --commit or --rollback.", t.Owner, t.Name))
		}
	}
	if problem := missingCommits(s.Inventory); problem != "" && p.opts.Whole {
		p.refuse(s, problem)
	}
	if p.opts.KeepModes && s.Installed && s.Slots > 0 {
		p.Warnings = append(p.Warnings, s.Name+": the server has mtm's replication slot, which a base backup lacks. Unless it was restored from a "+
			"snapshot of its disk, this is the node itself, and not the restored copy.")
	}
	if !s.Installed && s.Slots > 0 {
		p.Warnings = append(p.Warnings, s.Name+": schema mtm is gone already. If it was dropped by hand, reset the sequences' INCREMENT, "+
			"REPLICA IDENTITY FULL and the database's default_transaction_read_only yourself.")
	}
}

// begun reports whether an earlier run has made a node forget its cluster. The others may have lost their majority by that.
func (p *Plan) begun() bool {
	return slices.ContainsFunc(p.Servers, func(s Server) bool { return s.Installed && s.Membership == admin.MemberNone })
}

// checkTogether refuses servers that are not the different nodes of one cluster: their sequences have nothing in common.
func (p *Plan) checkTogether() {
	for i, s := range p.Servers {
		for _, other := range p.Servers[:i] {
			switch {
			case s.Server == other.Server && s.Database == other.Database:
				p.refuse(s, "it is the same database as "+other.Name+", or a copy of it. Name each node once.")
			case s.Database != other.Database, s.Installed && other.Installed && s.Cluster != other.Cluster:
				p.refuse(s, "it does not belong to the same cluster and database as "+other.Name+". Uninstall one cluster at a time.")
			}
		}
	}
}

// checkMembers refuses to take a part out of a running cluster.
func (p *Plan) checkMembers() {
	i := slices.IndexFunc(p.Servers, Server.serves)
	missing := p.missing()
	if i < 0 {
		if len(missing) > 0 && !p.opts.KeepModes {
			p.Warnings = append(p.Warnings, fmt.Sprintf("nodes %v are not changed. If they go on as a cluster, it must drop these servers: mtmctl drop-node.", missing))
		}
		return
	}
	if len(missing) > 0 {
		p.refuse(p.Servers[i], fmt.Sprintf("its cluster also has nodes %v. Name all nodes; to uninstall only one, run mtmctl drop-node first.", missing))
	} else if p.begun() {
		p.Warnings = append(p.Warnings, "some nodes have left the cluster already, and lack what the others have committed since. Compare them with mtmctl verify --url.")
	}
}

// missing lists the configured nodes that are not among the servers. A server without schema mtm stands for one: an earlier run has done it.
func (p *Plan) missing() (ids []int) {
	done := 0
	for _, s := range p.Servers {
		if !s.Installed {
			done++
		}
		for _, id := range s.Configured {
			if !slices.Contains(ids, id) && !slices.ContainsFunc(p.Servers, func(o Server) bool { return o.NodeID == id }) {
				ids = append(ids, id)
			}
		}
	}
	if len(ids) <= done && !slices.ContainsFunc(p.Servers, Server.serves) {
		return nil
	}
	return ids
}

func (p *Plan) checkDecisions() {
	d := p.opts.Decisions
	var all []schema.PreparedTransaction
	for _, s := range p.Servers {
		all = append(all, s.Prepared...)
	}
	for _, name := range slices.Concat(d.Commit, d.Rollback) {
		if !slices.ContainsFunc(all, func(t schema.PreparedTransaction) bool { return t.Name == name }) { // not a problem: an earlier run may have ended it
			p.Warnings = append(p.Warnings, fmt.Sprintf("no transaction is prepared as %q.", name))
		}
	}
	if !p.opts.KeepModes && slices.ContainsFunc(all, func(t schema.PreparedTransaction) bool { return t.Name == "" }) {
		p.Warnings = append(p.Warnings, "a transaction that is rolled back here may be committed on another node. If the cluster can still run, "+
			"start mtmd on all nodes instead, and let it decide.")
	}
}
