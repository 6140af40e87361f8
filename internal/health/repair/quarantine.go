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
// telling the others, so a cluster without damage sends nothing.

const (
	tellEvery = time.Second
	tellLimit = time.Second
	heardFor  = 5 * time.Second // for so long another node's word holds
)

// QuarantineConfig is what a Quarantine needs.
type QuarantineConfig struct {
	NodeID  mtm.NodeID
	Status  func() *coordinator.Status
	Dial    admin.Dialer
	Damaged func() bool // this node is; it must not block
}

// Quarantine knows which nodes are damaged. It is safe for concurrent use.
type Quarantine struct {
	cfg QuarantineConfig

	mu    sync.Mutex
	heard map[mtm.NodeID]time.Time // when each other node last said that it is damaged
	told  bool                     // the others know that this node is damaged, and it knows about them
}

// NewQuarantine makes one, which tells nobody before Run.
func NewQuarantine(cfg QuarantineConfig) *Quarantine {
	return &Quarantine{cfg: cfg, heard: map[mtm.NodeID]time.Time{}}
}

// Nodes gives the damaged nodes, and whether they are quarantined.
func (q *Quarantine) Nodes() (damaged mtm.NodeSet, quarantined bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.told && q.cfg.Damaged() {
		damaged = damaged.With(q.cfg.NodeID)
	}
	for id, at := range q.heard {
		if time.Since(at) < heardFor {
			damaged = damaged.With(id)
		}
	}
	s := q.cfg.Status()
	return damaged, s != nil && 2*damaged.Intersect(s.Generation.Configured).Len() < s.Generation.Configured.Len()
}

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

func (q *Quarantine) hear(id mtm.NodeID, damaged bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if delete(q.heard, id); damaged {
		q.heard[id] = time.Now()
	}
}

// Run tells the other nodes while this one is damaged, and once more afterwards. It returns ctx's error.
func (q *Quarantine) Run(ctx context.Context) error {
	return retry.Every(ctx, tellEvery, func() {
		s, is := q.cfg.Status(), q.cfg.Damaged()
		if s == nil || !is && !q.told { // only this goroutine writes it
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
	q.hear(caller, theirs.GetDamaged())
	return &mtmpb.DamageState{Damaged: q.cfg.Damaged()}, nil
}
