package repair

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
)

// A node is damaged in a database while its data there is known to be wrong. It refuses that database's clients while another member, which takes
// logins, is not damaged there. It is quarantined as a whole while such a member is damaged nowhere. So some member always serves each database,
// however many nodes a role has made differ.
//
// Each damaged node keeps telling the others, so a cluster without damage sends nothing, and a member that says nothing counts as undamaged. A node
// whose disk is full tells them in the same way, but is counted apart: its data is right.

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
	// Damaged lists the databases in which this node is damaged, or mtm.EveryDatabase. It is asked for each statement, and must be cheap.
	Damaged func() []mtm.DatabaseID
	News    <-chan struct{} // receives when Damaged may have changed; a change without it is noticed within tellEvery
	Full    func() bool     // must not block
	// Enforce is called now and then while this node is damaged, to end the sessions that Refusal refuses.
	Enforce func()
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

// Nodes gives the nodes that are damaged in any database, and whether they are quarantined.
func (q *Quarantine) Nodes() (damaged mtm.NodeSet, quarantined bool) {
	damaged = q.those((*mtmpb.DamageState).GetDamaged)
	return damaged, q.serving().Minus(damaged) != 0
}

// FullNodes gives the nodes with a full disk, and whether they are a minority.
func (q *Quarantine) FullNodes() (full mtm.NodeSet, minority bool) {
	full = q.those((*mtmpb.DamageState).GetFull)
	q.mu.Lock()
	if !q.told.GetFull() { // this node does not know yet whether the others are full too
		full = full.Without(q.cfg.NodeID)
	}
	q.mu.Unlock()
	s := q.cfg.Status()
	return full, s != nil && 2*full.Intersect(s.Generation.Configured).Len() < s.Generation.Configured.Len()
}

// Refusal returns the error for a client of the database, or nil if this node may serve it. A routed client needs the leader, which is the same
// for all databases, so only a member that is damaged nowhere can take it over.
func (q *Quarantine) Refusal(database mtm.DatabaseID, routed bool) *mtm.Error {
	own := q.cfg.Damaged()
	if !slices.Contains(own, database) && !slices.Contains(own, mtm.EveryDatabase) {
		return nil
	}
	unfit := q.those(func(s *mtmpb.DamageState) bool { return s.GetDamaged() && (routed || covers(s, database)) })
	if q.serving().Minus(unfit) == 0 {
		return nil
	}
	e := &mtm.Error{
		Code: mtm.CodeCannotConnect, Msg: fmt.Sprintf("multimaster node %d is quarantined", q.cfg.NodeID),
		Detail: "Its data in this database is known to be wrong.",
		Hint:   "Connect to another node, and run mtmctl repair. A member of mtm_admin can connect with application_name=mtm_admin.",
	}
	if routed {
		e.Hint = "Connect again: another node becomes the leader. If elections are paused, run mtmctl switchover. Then run mtmctl repair."
	}
	return e
}

// covers reports whether the damage of a damaged node includes the database.
func covers(s *mtmpb.DamageState, database mtm.DatabaseID) bool {
	in := s.GetDatabases()
	return namesNoDatabase(s) || slices.Contains(in, uint64(database)) || slices.Contains(in, uint64(mtm.EveryDatabase))
}

// serving gives the members that take logins. One that is not online is about to be, or to be excluded.
func (q *Quarantine) serving() mtm.NodeSet {
	s := q.cfg.Status()
	if s == nil {
		return 0
	}
	return s.Generation.Members.Minus(s.NoLogin)
}

func (q *Quarantine) those(are func(*mtmpb.DamageState) bool) (nodes mtm.NodeSet) {
	if are(q.state()) {
		nodes = nodes.With(q.cfg.NodeID)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for id, w := range q.heard {
		if are(w.state) && time.Since(w.at) < heardFor {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

func (q *Quarantine) state() *mtmpb.DamageState {
	s := &mtmpb.DamageState{Full: q.cfg.Full()}
	for _, id := range q.cfg.Damaged() {
		s.Damaged, s.Databases = true, append(s.Databases, uint64(id))
	}
	return s
}

func flawed(s *mtmpb.DamageState) bool { return s.GetDamaged() || s.GetFull() }

// Own is the state of this node.
func (q *Quarantine) Own() overview.Damage {
	switch damaged, quarantined := q.Nodes(); {
	case !damaged.Has(q.cfg.NodeID):
		return ""
	case quarantined:
		return overview.Quarantined
	}
	return overview.Damaged
}

func (q *Quarantine) hear(id mtm.NodeID, state *mtmpb.DamageState) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.heard[id] = word{state, time.Now()}
}

// Run tells the other nodes while this one is damaged or full, and once more afterwards. It returns ctx's error.
func (q *Quarantine) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-q.cfg.News:
		case <-time.After(retry.Until(tellEvery)):
		}
		s, is := q.cfg.Status(), q.state()
		if s != nil && (flawed(is) || flawed(q.told)) { // only this goroutine writes it
			q.tell(ctx, s.Connected.Without(q.cfg.NodeID), is)
		}
		if is.GetDamaged() {
			q.cfg.Enforce()
		}
	}
}

func (q *Quarantine) tell(ctx context.Context, others mtm.NodeSet, is *mtmpb.DamageState) {
	admin.Each(others, func(id mtm.NodeID) error {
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
}

func (d damageService) ExchangeDamage(ctx context.Context, theirs *mtmpb.DamageState) (*mtmpb.DamageState, error) {
	caller, q := admin.CallingNode(ctx), d.svc.cfg.Quarantine
	if caller == 0 {
		return nil, status.Error(codes.PermissionDenied, "only a node may call that")
	}
	q.hear(caller, theirs)
	return q.state(), nil
}
