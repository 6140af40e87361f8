package repair

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/base/retry"
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/overview"
	"mtm/proto/mtmpb"
)

// A node is damaged while its data is known to be wrong. It is quarantined if, besides, the damaged nodes are a minority. Each damaged node keeps
// telling the others, so a cluster without damage sends nothing. A node whose disk is full tells them in the same way, but is counted apart: its
// data is right, and counting it could end the quarantine of a node whose data is not.

const (
	tellEvery = time.Second
	tellLimit = time.Second
	heardFor  = 5 * time.Second // for so long another node's word holds
)

// QuarantineConfig is what a Quarantine needs.
type QuarantineConfig struct {
	NodeID mtm.NodeID
	Status func() *coordinator.Status
	Dial   admin.Dialer
	// These say what this node is, and must not block.
	Damaged, Full func() bool
}

// Quarantine knows which nodes are damaged. It is safe for concurrent use.
type Quarantine struct {
	cfg QuarantineConfig

	mu    sync.Mutex
	heard map[mtm.NodeID]word // from each other node
	told  *mtmpb.DamageState  // what the others know of this node, which then knows about them
}

type word struct {
	state *mtmpb.DamageState
	at    time.Time
}

// NewQuarantine makes one, which tells nobody before Run.
func NewQuarantine(cfg QuarantineConfig) *Quarantine {
	return &Quarantine{cfg: cfg, heard: map[mtm.NodeID]word{}}
}

// Nodes gives the damaged nodes, and whether they are quarantined.
func (q *Quarantine) Nodes() (damaged mtm.NodeSet, quarantined bool) {
	return q.those((*mtmpb.DamageState).GetDamaged)
}

// FullNodes gives the nodes with a full disk, and whether they are a minority.
func (q *Quarantine) FullNodes() (full mtm.NodeSet, minority bool) {
	return q.those((*mtmpb.DamageState).GetFull)
}

func (q *Quarantine) those(are func(*mtmpb.DamageState) bool) (nodes mtm.NodeSet, minority bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if are(q.told) && are(q.state()) {
		nodes = nodes.With(q.cfg.NodeID)
	}
	for id, w := range q.heard {
		if are(w.state) && time.Since(w.at) < heardFor {
			nodes = nodes.With(id)
		}
	}
	s := q.cfg.Status()
	return nodes, s != nil && 2*nodes.Intersect(s.Generation.Configured).Len() < s.Generation.Configured.Len()
}

func (q *Quarantine) state() *mtmpb.DamageState {
	return &mtmpb.DamageState{Damaged: q.cfg.Damaged(), Full: q.cfg.Full()}
}

func flawed(s *mtmpb.DamageState) bool { return s.GetDamaged() || s.GetFull() }

// Own is the state of this node.
func (q *Quarantine) Own() overview.Damage {
	switch damaged, quarantined := q.Nodes(); {
	case damaged.Has(q.cfg.NodeID) && quarantined:
		return overview.Quarantined
	case q.cfg.Damaged():
		return overview.Damaged
	}
	return ""
}

func (q *Quarantine) hear(id mtm.NodeID, state *mtmpb.DamageState) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.heard[id] = word{state, time.Now()}
}

// Run tells the other nodes while this one is damaged or full, and once more afterwards. It returns ctx's error.
func (q *Quarantine) Run(ctx context.Context) error {
	return retry.Every(ctx, tellEvery, func() {
		s, is := q.cfg.Status(), q.state()
		if s == nil || !flawed(is) && !flawed(q.told) { // only this goroutine writes it
			return
		}
		admin.Each(s.Connected.Without(q.cfg.NodeID), func(id mtm.NodeID) error {
			return q.cfg.Dial.Call(ctx, id, tellLimit, func(ctx context.Context, conn *admin.Conn) error {
				theirs, err := admin.ExchangeDamage(ctx, conn, is)
				if err == nil {
					q.hear(id, theirs)
				}
				return err
			})
		})
		q.mu.Lock()
		defer q.mu.Unlock()
		q.told = is
	})
}

func (d damageService) ExchangeDamage(ctx context.Context, theirs *mtmpb.DamageState) (*mtmpb.DamageState, error) {
	caller, q := admin.CallingNode(ctx), d.svc.cfg.Quarantine
	if caller == 0 {
		return nil, status.Error(codes.PermissionDenied, "only a node may call that")
	}
	q.hear(caller, theirs)
	return q.state(), nil
}
