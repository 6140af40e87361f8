package membership

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"google.golang.org/grpc"

	ctl "mtm/admin"
	"mtm/admin/teardown"
	"mtm/coordinator"
	"mtm/daemon/localpg"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

// This file is a node's part in mtmctl uninstall. A member stops committing and forgets its cluster. An mtmd without a cluster then
// takes mtm out of its PostgreSQL, so that the operator needs no connection to that.

// holdLimit is how long commits wait for an mtmctl that has died.
const holdLimit = time.Minute

// RemovalCore is the state machine, as engine.Engine offers it.
type RemovalCore interface {
	Status() *coordinator.Status
	Quiesce(ctx context.Context, limit time.Duration) (release func() bool, err error)
}

// RemovalConfig is what the removal needs.
type RemovalConfig struct {
	NodeID  mtm.NodeID
	Core    RemovalCore
	Store   *store.Store
	Connect localpg.ConnectFunc
	Forget  func() error // has the daemon discard its journal, and start again
	Log     *slog.Logger
}

// RegisterRemoval adds the gRPC service Uninstall to s.
func RegisterRemoval(s *grpc.Server, cfg RemovalConfig) {
	ctl.RegisterUninstall(s, &removal{cfg: cfg, direct: func(ctx context.Context) (*pgx.Conn, error) { return cfg.Connect(ctx, pgpool.Uninstall) }})
}

type removal struct {
	cfg    RemovalConfig
	direct teardown.Direct

	mu      sync.Mutex
	release func() bool // of the latest hold; nil: there is none
}

func (s *removal) membership() (ctl.Membership, *coordinator.Status, error) {
	cluster, err := s.cfg.Store.LoadCluster()
	status := s.cfg.Core.Status()
	switch {
	case cluster == nil:
		return ctl.MemberNone, nil, err
	case status != nil && status.Dropped:
		return ctl.MemberDropped, nil, err
	case status != nil && status.Status == mtm.StatusOnline:
		return ctl.MemberOnline, status, err
	}
	return ctl.MemberOffline, status, err
}

func (s *removal) InspectInstallation(ctx context.Context) (ctl.Installation, error) {
	in, err := s.direct.InspectInstallation(ctx)
	if err != nil {
		return in, err
	}
	var status *coordinator.Status
	in.NodeID = int(s.cfg.NodeID)
	if in.Membership, status, err = s.membership(); status != nil {
		in.Generation, in.Configured = status.Generation.Num, store.Numbers(status.Generation.Configured)
	}
	return in, err
}

func (s *removal) HoldCommits(ctx context.Context, hold bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.replaceHold(ctx, hold)
	return err
}

// replaceHold ends the present hold, after a new one has begun if that is wanted, and reports whether it had lasted. mu is held.
func (s *removal) replaceHold(ctx context.Context, hold bool) (lasted bool, err error) {
	old := s.release
	s.release = nil
	if hold {
		s.release, err = s.cfg.Core.Quiesce(ctx, holdLimit)
	}
	return old != nil && old(), err
}

func (s *removal) ForgetCluster(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	membership, _, err := s.membership()
	if err != nil || membership == ctl.MemberNone {
		return err
	}
	if membership != ctl.MemberDropped {
		if lasted, err := s.replaceHold(ctx, true); err != nil || !lasted {
			_, _ = s.replaceHold(ctx, false) // which cannot fail
			return errors.Join(errors.New("the node's commits are not held"), err)
		}
	}
	s.cfg.Log.Warn("leaving the cluster and discarding the journal, as mtmctl uninstall has ordered")
	return s.cfg.Forget()
}

// outsideCluster refuses while the journal still counts on the database.
func (s *removal) outsideCluster() error {
	membership, _, err := s.membership()
	if err == nil && membership != ctl.MemberNone {
		return ctl.ErrMember
	}
	return err
}

func (s *removal) SettlePrepared(ctx context.Context, d schema.Decisions) error {
	if err := s.outsideCluster(); err != nil {
		return err
	}
	return s.direct.SettlePrepared(ctx, d)
}

func (s *removal) ReadSequencePositions(ctx context.Context) (schema.Positions, error) {
	if err := s.outsideCluster(); err != nil {
		return nil, err
	}
	return s.direct.ReadSequencePositions(ctx)
}

func (s *removal) RemoveInstallation(ctx context.Context, r schema.Removal) error {
	if err := s.outsideCluster(); err != nil {
		return err
	}
	return s.direct.RemoveInstallation(ctx, r)
}
