package repair

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/logrep"
	"mtm/proto/mtmpb"
	"mtm/sql/notify"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	// HaveNow returns all that is committed here.
	HaveNow(context.Context) (notify.Position, error)
	// Caught blocks until this node is online and has finished all that another had.
	Caught(context.Context, notify.Position) error
}

// Config is what a Service needs.
type Config struct {
	NodeID      mtm.NodeID
	DataDir     string
	Core        Core
	Dial        admin.Dialer
	Logrep      func() logrep.Config
	Connect     localpg.ConnectFunc
	Incidents   *Incidents
	Counted     func() // is called for each incident that the Service records
	Cleared     func() // is called when an operator has found the nodes equal
	Quarantine  *Quarantine
	TidyIndexes func() // drops what a failed REINDEX CONCURRENTLY has left
	Log         *slog.Logger

	// ChangingCatalog is called before the commit of DDL that is not replicated, and its result afterwards.
	ChangingCatalog func() (ended func())
}

// Service implements the gRPC service Repair.
type Service struct {
	mtmpb.UnimplementedRepairServer
	cfg  Config
	turn chan struct{} // holds a token during a repair
}

// turnWait bounds the wait for the previous repair to end.
const turnWait = 10 * time.Second

// New makes a Service. It starts no goroutine.
func New(cfg Config) *Service { return &Service{cfg: cfg, turn: make(chan struct{}, 1)} }

// Register adds the services Repair and Damage to s.
func (svc *Service) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterRepairServer(s, svc)
	mtmpb.RegisterDamageServer(s, damageService{svc: svc})
}

// takeTurn keeps two repairs from inserting the same row twice, and a source from being mended while it is read.
func (svc *Service) takeTurn(ctx context.Context) (release func(), err error) {
	select {
	case svc.turn <- struct{}{}:
		return func() { <-svc.turn }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(turnWait):
		return nil, fmt.Errorf("node %d takes part in another repair: wait until that has ended", svc.cfg.NodeID)
	}
}

func (svc *Service) bothOnline(source mtm.NodeID) error {
	absent := svc.cfg.NodeID
	if st := svc.cfg.Core.Status(); st != nil && st.Status == mtm.StatusOnline {
		if st.Generation.Members.Has(source) {
			return nil
		}
		absent = source
	}
	return fmt.Errorf("node %d is not online: repeat the command when it is, or give it a fresh copy with mtmctl reinit", absent)
}

// ForgetIncidents is for a node that belongs to no cluster: its earlier incidents say nothing about the data that it will get.
func (svc *Service) ForgetIncidents() error {
	return svc.cfg.Incidents.forget()
}

// GetIncidents implements the service Repair.
func (svc *Service) GetIncidents(ctx context.Context, _ *mtmpb.GetIncidentsRequest) (*mtmpb.IncidentRecord, error) {
	r, err := svc.cfg.Incidents.settled(ctx)
	out := &mtmpb.IncidentRecord{Total: r.Total, Cleared: r.Cleared, Bypassed: r.bypassed()}
	for _, t := range r.Tables {
		out.Tables = append(out.Tables, admin.EncodeSuspectTable(t))
	}
	return out, err
}

// ClearIncidents implements the service Repair.
func (svc *Service) ClearIncidents(_ context.Context, req *mtmpb.ClearIncidentsRequest) (*mtmpb.IncidentRecord, error) {
	r, err := svc.cfg.Incidents.clear(req.GetUpTo())
	if err != nil {
		return nil, admin.Refusal(err)
	}
	svc.cfg.Cleared()
	return &mtmpb.IncidentRecord{Total: r.Total, Cleared: r.Cleared}, nil
}
