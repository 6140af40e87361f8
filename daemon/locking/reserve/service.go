package reserve

import (
	"context"
	"log/slog"
	"sync"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/internal/mtm"
	"mtm/logrep/apply"
	"mtm/proto/mtmpb"
)

// Config is what a Service needs.
type Config struct {
	NodeID  mtm.NodeID
	Dial    admin.Dialer
	Reserve func(mtm.LockOwner) (*apply.Reservation, error) // on this node
	Fresh   func(context.Context) error                     // waits until acknowledged commits hold no locks here
	Log     *slog.Logger
}

// Service makes reservations on other nodes, and holds theirs on this one. It is safe for concurrent use.
type Service struct {
	cfg Config

	mu         sync.Mutex
	generation mtm.Generation
	links      map[mtm.NodeID]*link // to the other members that are connected
	held       map[uint64]*apply.Reservation
}

// link is the time in which another node is a connected member of one generation.
type link struct {
	node mtm.NodeID
	over chan struct{} // closed at its end
	conn *admin.Conn   // nil until it is needed; Service.mu
}

// New makes a Service. It starts no goroutine.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, links: map[mtm.NodeID]*link{}, held: map[uint64]*apply.Reservation{}}
}

// Run ends all reservations when ctx ends.
func (svc *Service) Run(ctx context.Context) error {
	<-ctx.Done()
	svc.Changed(coordinator.Status{})
	return ctx.Err()
}

// Changed takes each new status of this node, and ends the reservations that have lost their link or generation.
func (svc *Service) Changed(s coordinator.Status) {
	peers := s.Generation.Members.Intersect(s.Connected).Without(svc.cfg.NodeID)
	if s.Status != mtm.StatusOnline { // recovery would wait for a reservation, and the payload that ends it for recovery
		peers = 0
	}
	svc.mu.Lock()
	defer svc.mu.Unlock()
	for node, l := range svc.links {
		if !peers.Has(node) || s.Generation.Num != svc.generation.Num {
			close(l.over)
			delete(svc.links, node)
		}
	}
	svc.generation = s.Generation
	for _, node := range peers.IDs() {
		if svc.links[node] == nil {
			svc.links[node] = &link{node: node, over: make(chan struct{})}
		}
	}
}

// client is the connection of l, which is closed when l is over. That ends all its calls.
func (svc *Service) client(l *link) (mtmpb.ReservationsClient, error) {
	svc.mu.Lock()
	conn := l.conn
	svc.mu.Unlock()
	if conn != nil {
		return conn.Reservations(), nil
	}
	conn, err := svc.cfg.Dial(l.node)
	if err != nil {
		return nil, err
	}
	svc.mu.Lock()
	defer svc.mu.Unlock()
	if l.conn != nil { // another session was faster
		return l.conn.Reservations(), conn.Close()
	}
	l.conn = conn
	go func() { // not in Changed, which must not block; Run ends every link
		<-l.over
		_ = conn.Close()
	}()
	return conn.Reservations(), nil
}
