package membership

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"mtm/admin/movein"
	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/logrep"
	"mtm/logrep/initcopy"
	"mtm/referee"
	"mtm/sql/schema"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Post(coordinator.Event)
	Refuse(*mtm.Error)
	WhileIdle(ctx context.Context, do func(context.Context, coordinator.Status, []mtm.OriginHave) error) error
}

// Config is what a Manager needs.
type Config struct {
	NodeID        mtm.NodeID
	Cluster       string
	Postgres      string // connection string
	PeerAdvertise string
	Peers         map[mtm.NodeID]string // addresses to dial instead of the advertised ones
	MaxWorkers    int
	Certs         cert.Files
	Referee       string // host:port; empty: none
	RefereeConfig func() (referee.ClientConfig, error)
	Logrep        func() logrep.Config
	Connect       localpg.ConnectFunc
	Journal       *journal.Journal
	Store         *store.Store
	Core          Core
	Deals         func() bool               // reports whether all nodes take deals of sequences; may be nil
	Positions     func() initcopy.Positions // of the sequences of an earlier node in this data_dir; may be nil
	Gateway       func() movein.Gateway

	CheckReplaceable func(ctx context.Context, database string) error // fails if this server has data under that name

	Subscriptions schema.FindSubscriptions
	Rehearser     *Rehearser

	Log *slog.Logger
}

// Manager changes which nodes belong to the cluster, this one included. It is safe for concurrent use.
type Manager struct {
	cfg     Config
	clients func() []int32                        // of SetClients
	joined  chan struct{}                         // tells the daemon to stop waiting for a cluster
	waits   atomic.Bool                           // between BeginWait and StartMember
	adding  sync.Mutex                            // held while this node is being added
	copies  sync.Map                              // of this node, in progress: *heldCopy by name
	keeping chan *heldCopy                        // on their way to keepCopies
	peers   atomic.Pointer[map[mtm.NodeID]string] // the setting peers, which may be reloaded
	roster  atomic.Pointer[Roster]                // nil until Attach
}

// New makes a Manager. It starts no goroutine.
func New(cfg Config) *Manager {
	mgr := &Manager{cfg: cfg, joined: make(chan struct{}, 1), keeping: make(chan *heldCopy)}
	mgr.peers.Store(&cfg.Peers)
	return mgr
}

// BeginWait notes that the daemon waits for init-cluster or add-node. The result receives once, from StartMember.
func (mgr *Manager) BeginWait() <-chan struct{} {
	mgr.waits.Store(true)
	return mgr.joined
}

// Attach makes the roster of a member of cluster, which keeps links up to date. The caller then runs Parts.
func (mgr *Manager) Attach(cluster *store.Cluster, links Peers) *Roster {
	r := newRoster(mgr, cluster, links, mgr.cfg.Core.Status)
	mgr.roster.Store(r)
	return r
}

// Parts must all run while the node is a member.
func (mgr *Manager) Parts() []func(context.Context) error {
	return []func(context.Context) error{mgr.roster.Load().Run, mgr.keepCopies, mgr.tidyMember}
}

// SetPeers takes over a reloaded setting peers.
func (mgr *Manager) SetPeers(addrs map[mtm.NodeID]string) {
	mgr.peers.Store(&addrs)
	if r := mgr.roster.Load(); r != nil {
		r.relink()
	}
}

// PeerAddress is where this node dials n.
func (mgr *Manager) PeerAddress(n store.Node) string {
	if addr := (*mgr.peers.Load())[n.ID]; addr != "" {
		return addr
	}
	return n.Peer
}

// RefuseClients makes the gateway turn clients away until the node is a member that serves.
func (mgr *Manager) RefuseClients(cluster *store.Cluster) {
	detail := "The node is starting."
	if cluster != nil && mgr.waits.Load() {
		detail = "mtmctl init-cluster has not started the node yet. If it was interrupted, run it again with the same nodes, or restart mtmd on all of them."
	} else if cluster == nil {
		detail = "The node belongs to no cluster yet. Create one with: mtmctl init-cluster, or add the node to one with: mtmctl add-node. " +
			"If it was a member and has lost its data_dir: mtmctl reinit"
	}
	mgr.cfg.Core.Refuse(mtm.NotOnline(mtm.StatusDisabled, detail))
}
