package membership

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"mtm/admin"
	"mtm/admin/movein"
	"mtm/admin/ownport"
	"mtm/daemon/fault"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/xidskip"
	"mtm/logrep/slots"
	"mtm/referee"
	"mtm/sql/schema"
)

// This file makes a node of this daemon, and undoes it: what mtmctl init-cluster asks for.

// JoinRequest is what init is told of the cluster to be.
type JoinRequest struct {
	Route   schema.Route `json:"route"`
	Cluster string       `json:"cluster"`
	NodeID  mtm.NodeID   `json:"node_id"`
	Nodes   []struct {
		ID       mtm.NodeID `json:"id"`
		Peer     string     `json:"peer"`
		Conninfo string     `json:"conninfo"`
		Away     bool       `json:"away"` // who asks does not reach it either
	} `json:"nodes"`

	AllDatabases bool `json:"all_databases"` // of precheck
}

// PrecheckAnswer is what precheck answers.
type PrecheckAnswer struct {
	Checks []schema.CheckResult `json:"checks"`
	Facts  *schema.Facts        `json:"facts,omitempty"` // for comparison with the other nodes'

	Occupied []string `json:"occupied,omitempty"` // as admin.NodeChecks.Occupied
	NextXID  uint64   `json:"next_xid,omitempty"`
}

// Precheck finds out whether this node could be made part of the cluster that req describes. It changes nothing.
func (mgr *Manager) Precheck(ctx context.Context, req JoinRequest) (PrecheckAnswer, error) {
	var ans PrecheckAnswer
	add := func(name string, err error, good, fix string) {
		c := schema.CheckResult{Name: name, OK: err == nil, Severity: schema.Fatal, Detail: good}
		if err != nil {
			c.Detail, c.Fix = err.Error(), fix
		}
		ans.Checks = append(ans.Checks, c)
	}
	identity, mend := mgr.checkIdentity(req), "make node_id and cluster in mtmd.toml agree with the command"
	member := errors.Is(identity, admin.ErrMember) // of which only the facts matter: a new node is compared with it
	if member {
		mend = "leave this node out, or give its mtmd an empty data_dir and a PostgreSQL that is in no cluster"
		if kept, err := mgr.inited(req); err != nil {
			return ans, err
		} else if kept != nil {
			identity = nil
		}
	}
	add("node", identity, fmt.Sprintf("node %d of cluster %q", mgr.cfg.NodeID, mgr.cfg.Cluster), mend)
	if !member {
		for _, n := range req.Nodes {
			if n.ID == mgr.cfg.NodeID {
				continue
			}
			addr := mgr.PeerAddress(store.Node{ID: n.ID, Peer: n.Peer})
			add(fmt.Sprintf("peer_%d", n.ID), reach(ctx, addr), addr, "start mtmd there, and let its peer port through the firewall")
			if n.Away {
				ans.Checks[len(ans.Checks)-1].Severity = schema.Warning
			}
		}
		if c := mgr.precheckReferee(ctx, len(req.Nodes)); c != nil {
			ans.Checks = append(ans.Checks, *c)
		}
	}
	conn, err := mgr.cfg.Connect(ctx, pgpool.Check)
	add("connection", err, "", "set postgres in mtmd.toml to a superuser's connection string; look at PostgreSQL's log")
	if err != nil {
		return ans, nil
	}
	defer conn.Close(context.WithoutCancel(ctx))
	facts, err := schema.ReadFactsBeside(ctx, conn, pgpool.OwnProcesses())
	if err != nil {
		return ans, err
	}
	ans.Facts = &facts
	_ = conn.QueryRow(ctx, xidskip.NextSQL).Scan(&ans.NextXID) // the checks below name a version that is too old for it
	if !member {                                               // its slot and origins are in use
		ans.Checks = append(ans.Checks, schema.CheckFacts(facts, schema.CheckParams{Nodes: len(req.Nodes), Workers: mgr.cfg.MaxWorkers, MayHoldData: len(req.Nodes) == 1})...)
		if facts.Superuser { // false for a version that is too old
			server, err := movein.Read(ctx, conn, facts.Database, facts.User)
			if err != nil {
				return ans, err
			}
			if req.AllDatabases {
				server.Databases = nil
			}
			blockers, err := slotBlockers(ctx, conn)
			if err != nil {
				return ans, err
			}
			ans.Checks = append(append(ans.Checks, blockers), server.Findings(mgr.cfg.Gateway())...)
		}
	}
	return ans, nil
}

func (mgr *Manager) checkIdentity(req JoinRequest) error {
	state, err := mgr.cfg.Store.LoadCluster()
	switch {
	case err != nil:
		return err
	case state != nil:
		return admin.ErrMember
	case req.Cluster != "" && req.Cluster != mgr.cfg.Cluster:
		return fmt.Errorf("mtmd is configured for cluster %q, but the command specifies %q", mgr.cfg.Cluster, req.Cluster)
	case req.NodeID != 0 && req.NodeID != mgr.cfg.NodeID:
		return fmt.Errorf("mtmd is node %d, but the command specifies node %d", mgr.cfg.NodeID, req.NodeID)
	}
	return nil
}

func reach(ctx context.Context, addr string) error {
	dialer := net.Dialer{Timeout: 3 * time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

// JoinAnswer is what init answers.
type JoinAnswer struct {
	Kept  bool         `json:"kept"` // it was done before
	Route schema.Route `json:"route,omitempty"`
}

// inited gives what an init-cluster of the same nodes stored, if it made this a node and was cut off before it started it; else nil.
func (mgr *Manager) inited(req JoinRequest) (*store.Cluster, error) {
	state, err := mgr.cfg.Store.LoadCluster()
	if err != nil || state == nil || !mgr.waits.Load() || req.Cluster != "" && req.Cluster != state.Name || len(req.Nodes) != len(state.Nodes) {
		return nil, err
	}
	for _, n := range req.Nodes {
		if !slices.ContainsFunc(state.Nodes, func(o store.Node) bool { return o.ID == n.ID && o.Peer == n.Peer }) {
			return nil, nil
		}
	}
	return state, nil
}

// Join makes this a node of the cluster, unless an init-cluster that was cut off did. It serves after startMember, or after a restart.
func (mgr *Manager) Join(ctx context.Context, req JoinRequest) (JoinAnswer, error) {
	if !mgr.adding.TryLock() {
		return JoinAnswer{}, admin.ErrAdding
	}
	defer mgr.adding.Unlock()
	kept, err := mgr.inited(req)
	if err != nil {
		return JoinAnswer{}, err
	}
	if kept != nil {
		return JoinAnswer{Kept: true, Route: kept.FirstRoute}, nil
	}
	return JoinAnswer{Route: req.Route}, mgr.joinAnew(ctx, req)
}

// joinAnew makes schema, slot, and the record in the journal, in this order, so that a crash half-way leaves a daemon that
// still waits for init-cluster.
func (mgr *Manager) joinAnew(ctx context.Context, req JoinRequest) error {
	if err := mgr.checkIdentity(req); err != nil {
		return err
	}
	state := &store.Cluster{Name: mgr.cfg.Cluster, NodeID: mgr.cfg.NodeID, Member: rand.Text(), FirstRoute: req.Route}
	params := schema.Params{NodeID: mgr.cfg.NodeID, Cluster: mgr.cfg.Cluster, Route: req.Route}
	for _, n := range req.Nodes {
		if !n.ID.Valid() || n.Peer == "" {
			return fmt.Errorf("node %d at %q: a node needs a number from 1 to %d and an address", n.ID, n.Peer, mtm.MaxNodes)
		}
		state.Nodes = append(state.Nodes, store.Node{ID: n.ID, Peer: n.Peer, Conninfo: n.Conninfo})
		params.Nodes = append(params.Nodes, schema.Node{ID: n.ID, ConnInfo: n.Conninfo})
	}
	if !state.Members().Has(mgr.cfg.NodeID) {
		return fmt.Errorf("the command does not specify node %d", mgr.cfg.NodeID)
	}
	facts, err := localpg.ReadFacts(ctx, mgr.cfg.Connect)
	if err != nil {
		return err
	}
	state.SystemIdentifier = facts.SystemID
	conn, err := mgr.cfg.Connect(ctx, pgpool.Join)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if err := mgr.beginFounding(ctx, conn); err != nil {
		return err
	}
	if err := schema.Install(ctx, conn, params); err != nil {
		return errors.Join(err, mgr.endFounding()) // it leaves nothing behind
	}
	fault.Point("init-installed")
	err = mgr.shutOutDirectWriters(ctx, conn)
	if err == nil {
		err = mgr.createSlot(ctx, conn)
	}
	if err == nil {
		err = mgr.endDirectSessions(ctx, conn) // one that was logging in meanwhile
	}
	if err == nil {
		err = mgr.cfg.Store.SavePostgresMark(nil)
	}
	if err == nil {
		err = mgr.cfg.Store.SaveCluster(state)
	}
	if err != nil {
		return errors.Join(err, mgr.undoJoin(context.WithoutCancel(ctx)))
	}
	mgr.RefuseClients(state)
	return mgr.endFounding()
}

// StartMember ends the wait for a cluster.
func (mgr *Manager) StartMember() error {
	state, err := mgr.cfg.Store.LoadCluster()
	if err != nil {
		return err
	}
	if state == nil {
		return errors.New("this node belongs to no cluster yet")
	}
	if mgr.waits.CompareAndSwap(true, false) {
		mgr.RefuseClients(state)
		mgr.joined <- struct{}{} // there is room: it is told once
	}
	return nil
}

// Leave undoes a join that succeeded, on a node that does not serve yet. A node that was not joined is left alone:
// what its PostgreSQL holds is not ours.
func (mgr *Manager) Leave(ctx context.Context) error {
	if !mgr.waits.Load() {
		return admin.ErrMember
	}
	state, err := mgr.cfg.Store.LoadCluster()
	if err != nil || state == nil {
		return err
	}
	return mgr.undoJoin(ctx)
}

func (mgr *Manager) undoJoin(ctx context.Context) error {
	if err := mgr.cfg.Store.SaveCluster(nil); err != nil {
		return err
	}
	mgr.RefuseClients(nil)
	if err := slots.DropSlot(ctx, mgr.cfg.Logrep()); err != nil {
		return err
	}
	conn, err := mgr.cfg.Connect(ctx, pgpool.Leave)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if err := schema.Uninstall(ctx, conn); err != nil {
		return err
	}
	if err := ownport.Open(ctx, conn); err != nil {
		return err
	}
	return mgr.endFounding()
}

// NodeReport is a row of mtmctl nodes.
type NodeReport struct {
	ID        int    `json:"id"`
	Conninfo  string `json:"conninfo"`
	Peer      string `json:"peer"`
	IsSelf    bool   `json:"is_self"`
	Enabled   bool   `json:"enabled"`
	Connected bool   `json:"connected"`
}

// Nodes lists the configured nodes.
func (mgr *Manager) Nodes() []NodeReport {
	rows := []NodeReport{}
	r := mgr.roster.Load()
	if r == nil {
		return rows
	}
	status := r.status()
	for _, n := range r.now.Load().Nodes {
		if status != nil && !status.Generation.Configured.Has(n.ID) {
			continue // dropped
		}
		rows = append(rows, NodeReport{
			ID: int(n.ID), Conninfo: schema.RedactConnInfo(n.Conninfo), Peer: n.Peer, IsSelf: n.ID == mgr.cfg.NodeID,
			Enabled: status != nil && status.Generation.Members.Has(n.ID), Connected: status != nil && status.Connected.Has(n.ID),
		})
	}
	return rows
}

// precheckReferee is the prerequisite of init-cluster: two nodes, and a referee that answers. nil: there is nothing to say.
func (mgr *Manager) precheckReferee(ctx context.Context, nodes int) *schema.CheckResult {
	c := &schema.CheckResult{Name: "referee", Severity: schema.Fatal}
	if mgr.cfg.Referee == "" {
		if nodes != 2 {
			return nil
		}
		c.Severity, c.Detail = schema.Warning, "two nodes without a referee: when one is lost the other stops"
		c.Fix = "run mtmd --referee on a third machine, and set referee in mtmd.toml of both nodes"
		return c
	}
	cfg, err := mgr.cfg.RefereeConfig()
	if err == nil {
		err = referee.Check(ctx, cfg, mgr.cfg.NodeID)
	}
	switch {
	case nodes != 2:
		c.Detail = fmt.Sprintf("a referee is for two nodes, and there are %d", nodes)
		c.Fix = "remove referee from mtmd.toml"
	case err != nil:
		c.Detail, c.Fix = err.Error(), "start mtmd --referee there, and let its peer port through the firewall"
	default:
		c.OK, c.Detail = true, mgr.cfg.Referee
	}
	return c
}
