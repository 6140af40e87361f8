package indexbuild

import (
	"context"
	"errors"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
)

// Core is the state machine and its drivers, as engine.Engine offers them.
type Core interface {
	Status() *coordinator.Status
	// WatchCatalog returns a function that reports whether DDL was committed here since its last call.
	WatchCatalog() (changed func() bool)
}

// Config is what a Service needs.
type Config struct {
	NodeID   mtm.NodeID
	Database mtm.DatabaseID
	Core     Core
	Dial     admin.Dialer
	Connect  localpg.ConnectFunc
	Log      *slog.Logger
}

// Service implements api.Indexes, and answers other nodes. It is safe for concurrent use.
type Service struct {
	cfg Config

	mu     sync.Mutex
	kept   map[string]int           // by ID: the open calls that keep a hidden index
	tables map[string]chan struct{} // those that are worked on; closed at the end
	dirty  bool                     // there may be a hidden index to drop
}

// pollInterval is how often the state machine's status is read, and a failed call is repeated.
const pollInterval = 100 * time.Millisecond

// New makes a Service. It starts no goroutine.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, kept: map[string]int{}, tables: map[string]chan struct{}{}, dirty: true}
}

// Register adds the gRPC service Indexes to s.
func (svc *Service) Register(s grpc.ServiceRegistrar) {
	mtmpb.RegisterIndexesServer(s, server{svc: svc})
}

type server struct {
	mtmpb.UnimplementedIndexesServer
	svc *Service
}

var validID = regexp.MustCompile(`^[0-9a-f]{16}$`)

func validate(x *mtmpb.HiddenIndex) error {
	if !validID.MatchString(x.GetId()) || x.GetOrigin() < 1 || x.GetOrigin() > mtm.MaxNodes {
		return status.Errorf(codes.InvalidArgument, "hidden index %.40q of node %d: the ID must be 16 hex digits, and the node 1 to %d",
			x.GetId(), x.GetOrigin(), mtm.MaxNodes)
	}
	return nil
}

// Build implements the service Indexes.
func (s server) Build(x *mtmpb.HiddenIndex, out grpc.ServerStreamingServer[mtmpb.IndexResult]) error {
	if err := validate(x); err != nil {
		return err
	}
	return s.svc.buildAndKeep(out.Context(), x, out.Send)
}

// Drop implements the service Indexes.
func (s server) Drop(ctx context.Context, x *mtmpb.HiddenIndex) (*mtmpb.IndexResult, error) {
	if err := validate(x); err != nil {
		return nil, err
	}
	return result(s.svc.drop(ctx, x)), nil
}

// result is err for another node. Protobuf refuses text that is not UTF-8.
func result(err error) *mtmpb.IndexResult {
	valid := func(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
	var pg *pgconn.PgError
	switch {
	case err == nil:
		return &mtmpb.IndexResult{}
	case errors.As(err, &pg):
		return &mtmpb.IndexResult{Code: pg.Code, Message: valid(pg.Message), Detail: valid(pg.Detail), Hint: valid(pg.Hint)}
	}
	return &mtmpb.IndexResult{Code: mtm.CodeConnectionLost, Message: valid(err.Error())}
}

// recovering reports whether this node applies what it missed, and so serves nobody. A node that only enters the next generation has
// the status recovery too, but no donor.
func (svc *Service) recovering() bool {
	st := svc.cfg.Core.Status()
	return st != nil && (st.Status == mtm.StatusCatchup || st.Status == mtm.StatusRecovery && !st.NoSlot && st.Donor != 0)
}

// members are those of the current generation.
func (svc *Service) members() (none mtm.NodeSet) {
	if st := svc.cfg.Core.Status(); st != nil {
		return st.Generation.Members
	}
	return none
}

// whileMember returns a context that ends when node is no member, or this node recovers. stop waits for the goroutine that watches.
func (svc *Service) whileMember(ctx context.Context, node mtm.NodeID) (_ context.Context, stop func()) {
	return admin.While(ctx, func() error {
		if !svc.members().Has(node) || svc.recovering() {
			return context.Canceled
		}
		return nil
	})
}

// pause waits for up to pollInterval; false: ctx has ended.
func pause(ctx context.Context) bool { return retry.Pause(ctx, pollInterval) == nil }
