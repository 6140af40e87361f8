package scrub

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/health/repair"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

var taskScrub = retry.Task{
	Failure: "could not compare the nodes", Level: slog.LevelDebug,
	Hint: "Remove the cause. The scrub then goes on by itself.",
}

const (
	lookEvery     = time.Second
	failurePause  = 5 * time.Second
	maxRest       = time.Hour
	exchangeLimit = 3 * time.Second // with one node
)

// Store keeps values across restarts, as journal.Journal does.
type Store interface {
	Get(key string) ([]byte, error)
	Put(key string, value []byte) error
}

// Databases are the replicated ones, as databases.Registry offers them.
type Databases interface {
	List(ctx context.Context) ([]schema.Database, error)
	Connect(id mtm.DatabaseID) localpg.ConnectFunc
}

// Config is what a Scrubber needs.
type Config struct {
	NodeID    mtm.NodeID
	Core      repair.Core
	Store     Store
	Databases Databases
	Dial      admin.Dialer
	Incident  func(*mtmpb.Drift)         // records a difference of this node
	Damaged   func() (mtm.NodeSet, bool) // the nodes that are known to be damaged
	Log       *slog.Logger
}

// Scrubber is one node's part in the scrub. It is safe for concurrent use.
type Scrubber struct {
	cfg     Config
	storing sync.Mutex
	stored  atomic.Pointer[mtmpb.ScrubState] // nil until Run has read it
	served  sync.Map                         // of *served
}

// New makes a Scrubber. It starts no goroutine.
func New(cfg Config) *Scrubber { return &Scrubber{cfg: cfg} }

// Describe is the scrub as this node knows it; nil if the node has no other to be compared with.
func (s *Scrubber) Describe() *overview.Scrub {
	if status := s.cfg.Core.Status(); s.state() == nil || status == nil || len(status.Generation.Configured.IDs()) < 2 {
		return nil
	}
	return new(admin.ScrubOf(s.state()))
}

// drives reports whether this node is to compare the nodes now. That needs all of them online, or a pass would not cover all.
func (s *Scrubber) drives(status *coordinator.Status) bool {
	if status == nil || status.Status != mtm.StatusOnline {
		return false
	}
	all := status.Generation.Configured
	return len(all.IDs()) > 1 && all.IDs()[0] == s.cfg.NodeID && status.Generation.Members == all && status.Online.With(s.cfg.NodeID).Contains(all)
}

// Run takes turns while this node drives, until ctx ends. While no pass is due, it asks neither PostgreSQL nor another node.
func (s *Scrubber) Run(ctx context.Context) error {
	if err := s.load(); err != nil {
		return err
	}
	var last time.Time     // when the last turn ended
	var took time.Duration // by that turn
	var informedIn uint64  // the generation in which all nodes have exchanged their states
	for ctx.Err() == nil {
		status := s.cfg.Core.Status()
		var err error
		switch {
		case !s.drives(status):
		case informedIn != status.Generation.Num:
			if err = s.meet(ctx, status); err == nil {
				informedIn = status.Generation.Num
				continue
			}
		case isDue(s.state(), time.Now()) && time.Since(last) >= s.restAfter(took):
			began := time.Now()
			err = s.takeTurn(ctx, status)
			if last, took = time.Now(), time.Since(began); err == nil && s.state().GetProgress().GetRunning() {
				continue
			}
		}
		pause := retry.Until(lookEvery)
		if err != nil {
			informedIn = 0 // no turn follows the last of a pass, which could tell a node that has missed it
			if pause = failurePause; s.isStillIn(status) && !s.state().GetOrders().GetPaused() {
				taskScrub.Failed(s.cfg.Log, err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
	return ctx.Err()
}

// isStillIn reports whether the cluster is as whole as when it had that status.
func (s *Scrubber) isStillIn(before *coordinator.Status) bool {
	now := s.cfg.Core.Status()
	return s.drives(now) && now.Generation.Num == before.Generation.Num
}

// restAfter is the pause that keeps the scrub within its share of the time.
func (s *Scrubber) restAfter(turn time.Duration) time.Duration {
	percent := time.Duration(admin.ScrubOf(s.state()).Percent)
	return min(turn*(100-percent)/percent, maxRest)
}

// meet gives all members the latest state that any of them has. In a new cluster it notes the time from which the first pass is due.
func (s *Scrubber) meet(ctx context.Context, status *coordinator.Status) error {
	if err := s.exchange(ctx, status); err != nil {
		return err
	}
	progress := proto.CloneOf(s.state().GetProgress())
	if progress.GetSince() != 0 {
		return s.exchange(ctx, status)
	}
	progress.Since = time.Now().Unix()
	return s.publish(ctx, status, progress)
}

func (s *Scrubber) publish(ctx context.Context, status *coordinator.Status, progress *mtmpb.ScrubProgress) error {
	progress.Version++
	if err := s.merge(&mtmpb.ScrubState{Progress: progress}); err != nil {
		return err
	}
	return s.exchange(ctx, status)
}

// exchange merges the states of this node and of each other member in turn.
func (s *Scrubber) exchange(ctx context.Context, status *coordinator.Status) (failed error) {
	for _, id := range status.Generation.Members.Without(s.cfg.NodeID).IDs() {
		err := s.cfg.Dial.Call(ctx, id, exchangeLimit, func(ctx context.Context, conn *admin.Conn) error {
			theirs, err := conn.ExchangeScrub(ctx, s.state())
			if err != nil {
				return err
			}
			return s.merge(theirs)
		})
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("node %d: %w", id, err))
		}
	}
	return failed
}
