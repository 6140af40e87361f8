package adminserver

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc"

	"mtm/coordinator"
	"mtm/daemon/health/reporting"
	"mtm/daemon/jobs/databases"
	"mtm/daemon/localpg"
	"mtm/daemon/members/membership"
	"mtm/daemon/settings"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/process/contain"
	"mtm/sql/notify"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	AwaitWinner(context.Context, mtm.Winner) error
	CommitsWith(mtm.NodeID) bool
	Status() *coordinator.Status
	Pause(ctx context.Context, on bool) error
	OutcomeHere(context.Context, mtm.GID) (string, error)
	Quiesce(ctx context.Context, limit time.Duration) (release func() bool, err error)
}

// Config is what a Service needs.
type Config struct {
	NodeID        mtm.NodeID
	Database      mtm.DatabaseID // that Connect, Notify and Reserve are about
	Databases     *databases.Registry
	Cluster       string
	Version       string
	PeerAdvertise string
	Certs         cert.Files
	Core          Core
	Members       *membership.Manager
	Report        func() reporting.Report
	Settings      *settings.Cluster
	ServerConfig  func(grpc.ServiceRegistrar) // registers the service of that name
	Notify        func(context.Context, notify.Message) (notify.Answer, error)
	Reserve       func(ctx context.Context, seq uint32, n int64) *mtm.Error // allocates a sequence range
	LastGID       func(pid int32) mtm.GID                                   // of a client's session
	Connect       localpg.ConnectFunc
	Log           *slog.Logger
	Guard         *contain.Guard
}

// Service answers the requests of operators and of other nodes. It is safe for concurrent use.
type Service struct {
	cfg    Config
	jobs   *jobs
	checks *checks
}

// New makes a Service. It starts no goroutine.
func New(cfg Config) *Service {
	svc := &Service{cfg: cfg, checks: &checks{open: map[string]*check{}}}
	svc.jobs = newJobs(svc)
	return svc
}

// Run runs the jobs that sessions start in SQL, until ctx ends.
func (svc *Service) Run(ctx context.Context) error { return svc.jobs.Run(ctx) }
