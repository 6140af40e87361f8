package drain

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"mtm/admin"
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/events"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/proto/mtmpb"
)

const (
	checkEvery  = 10 * time.Millisecond
	commitGrace = 2 * time.Second // for commits in progress after the timeout: on this node, and then again on all
	stopGrace   = 5 * time.Second // for all that follows the timeout on a stop, besides commitGrace
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Referee() *engine.RefereeReport
	Quiesce(ctx context.Context, limit time.Duration) (release func() bool, err error)
	StepOut(patience time.Duration)
	Disconnect()
	StepIn(incarnation uint64)
}

// Sessions is the gateway.
type Sessions interface {
	Drain(on bool)
	Undrained() int
	Interrupt() int
}

// Router knows the leader (leader.Router).
type Router interface {
	Leader() mtm.NodeID
	SetLeaving(on bool)
	HandOver(ctx context.Context, to mtm.NodeSet) error
}

// Config is what a Service needs.
type Config struct {
	NodeID          mtm.NodeID
	Core            Core
	Sessions        func() Sessions
	Router          Router
	Dial            admin.Dialer
	NextIncarnation func() (uint64, error)
	Log             *slog.Logger
}

// Service drains this node. It is safe for concurrent use.
type Service struct {
	cfg      Config
	todo     chan *attempt
	changing sync.Mutex // held while a drain is begun or undone

	mu  sync.Mutex
	now *attempt // the last one; nil: none, or it was undone
}

// attempt is one drain. Service.mu guards its fields, but for the channels.
type attempt struct {
	undo chan struct{} // closed to end it
	over chan struct{} // closed when it does nothing more

	stage       mtmpb.DrainStage // NONE: it was refused, or given up
	deadline    time.Time
	force       bool
	obstacle    string
	interrupted int
	hurried     bool // it left without a lull
}

// New makes a Service. It starts no goroutine.
func New(cfg Config) *Service { return &Service{cfg: cfg, todo: make(chan *attempt)} }

// Run carries out drains until ctx ends.
func (svc *Service) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case a := <-svc.todo:
			svc.carryOut(ctx, a)
			close(a.over)
		}
	}
}

// Stage is "draining", "drained", or "" for a node in service.
func (svc *Service) Stage() string {
	switch svc.last().stage {
	case mtmpb.DrainStage_DRAIN_STAGE_NONE:
		return ""
	case mtmpb.DrainStage_DRAIN_STAGE_DONE:
		return "drained"
	}
	return "draining"
}

// last is a copy of the last attempt.
func (svc *Service) last() attempt {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	if svc.now == nil {
		return attempt{}
	}
	return *svc.now
}

func (svc *Service) update(change func()) {
	svc.mu.Lock()
	defer svc.mu.Unlock()
	change()
}

// start begins a drain, or hastens the one under way. An obstacle is no error: the state tells it.
func (svc *Service) start(ctx context.Context, timeout time.Duration, force bool) error {
	svc.changing.Lock()
	defer svc.changing.Unlock()
	if svc.cfg.Core.Status() == nil {
		return svc.notRunning()
	}
	deadline, running := time.Now().Add(timeout), false
	a := &attempt{undo: make(chan struct{}), over: make(chan struct{}), stage: mtmpb.DrainStage_DRAIN_STAGE_SESSIONS, deadline: deadline, force: force}
	svc.update(func() {
		if running = svc.now != nil && svc.now.stage != mtmpb.DrainStage_DRAIN_STAGE_NONE; !running {
			svc.now = a // before the others are asked: of two nodes that begin at once, at least one sees the other
		} else if svc.now.force = svc.now.force || force; deadline.Before(svc.now.deadline) {
			svc.now.deadline = deadline
		}
	})
	if running {
		return nil
	}
	if _, ok := svc.mayLeave(ctx, a); !ok {
		return nil
	}
	select {
	case svc.todo <- a:
		return nil
	case <-ctx.Done():
		svc.update(func() { svc.now = nil })
		return ctx.Err()
	}
}

func (svc *Service) notRunning() error {
	return fmt.Errorf("node %d is not part of a running cluster", svc.cfg.NodeID)
}

// mayLeave checks that the others can go on, and names them. If not, it ends an attempt that is not forced.
func (svc *Service) mayLeave(ctx context.Context, a *attempt) (stay mtm.NodeSet, ok bool) {
	stay, obstacle := svc.survey(ctx)
	svc.update(func() {
		a.obstacle = obstacle
		if ok = obstacle == "" || a.force; !ok {
			svc.setServing(true)
			a.stage = mtmpb.DrainStage_DRAIN_STAGE_NONE
		}
	})
	if obstacle != "" {
		svc.cfg.Log.Warn("the other nodes cannot go on without this node", "cause", obstacle, "drains_anyway", ok)
	}
	return stay, ok
}

func (svc *Service) setServing(on bool) {
	svc.cfg.Router.SetLeaving(!on)
	svc.cfg.Sessions().Drain(!on)
}

// undo ends a drain at any stage.
func (svc *Service) undo() error {
	svc.changing.Lock()
	defer svc.changing.Unlock()
	a := svc.last()
	if a.stage == mtmpb.DrainStage_DRAIN_STAGE_NONE {
		return nil
	}
	incarnation, err := svc.cfg.NextIncarnation()
	if err != nil {
		return err
	}
	close(a.undo)
	<-a.over
	svc.cfg.Core.StepIn(incarnation)
	svc.setServing(true)
	svc.update(func() { svc.now = nil })
	svc.cfg.Log.Info("drain undone", events.Key, overview.EventDrain)
	return nil
}

// BeforeStop drains the node for a stop of the process, whatever that costs the others. A timeout of 0 does nothing.
func (svc *Service) BeforeStop(ctx context.Context, timeout time.Duration) {
	if timeout <= 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout+2*commitGrace+stopGrace)
	defer cancel()
	if svc.start(ctx, timeout, true) == nil {
		retry.Await(ctx, checkEvery, func() bool { return svc.Stage() != "draining" || svc.cfg.Core.Status().Out })
	}
}

func (svc *Service) carryOut(ctx context.Context, a *attempt) {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		select {
		case <-a.undo:
			cancel()
		case <-ctx.Done():
		}
	})
	svc.cfg.Log.Info("draining", events.Key, overview.EventDrain, "sessions", svc.cfg.Sessions().Undrained())
	svc.setServing(false)
	if svc.cfg.Router.Leader() == svc.cfg.NodeID {
		stay, _ := svc.survey(ctx)
		svc.handOver(ctx, stay)
	}
	if !svc.endSessions(ctx, a) {
		return
	}
	stay, ok := svc.mayLeave(ctx, a) // a node may have failed meanwhile
	if !ok || ctx.Err() != nil {
		return
	}
	svc.handOver(ctx, stay) // an election may have chosen this node meanwhile
	svc.leave(ctx, a)
}

func (svc *Service) handOver(ctx context.Context, stay mtm.NodeSet) {
	if stay == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stopGrace)
	defer cancel()
	if err := svc.cfg.Router.HandOver(ctx, stay); err != nil && !errors.Is(err, context.Canceled) {
		svc.cfg.Log.Warn("could not hand over the leader; the other nodes will elect one", logkey.Error, err)
	}
}

// endSessions returns when no session is left; false: ctx ended first.
func (svc *Service) endSessions(ctx context.Context, a *attempt) bool {
	sessions := svc.cfg.Sessions()
	none := func() bool { return sessions.Undrained() == 0 }
	if !retry.Await(ctx, checkEvery, func() bool { return none() || time.Now().After(svc.last().deadline) }) {
		return false
	}
	grace, cancel := context.WithTimeout(ctx, time.Second) // idle sessions are ending, even if the timeout is 0
	defer cancel()
	if retry.Await(grace, checkEvery, none) {
		return true
	}
	if release, err := svc.cfg.Core.Quiesce(ctx, commitGrace); err == nil { // a commit that is cut short has an unknown outcome
		defer release()
	}
	if ctx.Err() != nil {
		return false
	}
	n := sessions.Interrupt()
	svc.update(func() { a.interrupted = n })
	svc.cfg.Log.Warn("the drain's timeout has passed: ending sessions with open transactions", events.Key, overview.EventDrain, "sessions", n)
	grace, cancel = context.WithTimeout(ctx, commitGrace)
	defer cancel()
	retry.Await(grace, checkEvery, none) // one whose client does not read may take longer, but commits nothing
	return ctx.Err() == nil
}

// leave steps out of the generation.
func (svc *Service) leave(ctx context.Context, a *attempt) {
	svc.update(func() { a.stage = mtmpb.DrainStage_DRAIN_STAGE_LEAVING })
	core, earliest := svc.cfg.Core, time.Now().Add(commitGrace)
	var by time.Time
	if !retry.Await(ctx, checkEvery, func() bool {
		deadline := svc.last().deadline
		if deadline.Before(earliest) {
			deadline = earliest
		}
		if !deadline.Equal(by) {
			by = deadline
			core.StepOut(time.Until(by))
		}
		return core.Status().Out
	}) {
		return
	}
	svc.update(func() { a.hurried = time.Now().After(by) })
	excluded := func() bool { return !core.Status().Generation.Members.Has(svc.cfg.NodeID) }
	if !retry.Await(ctx, checkEvery, func() bool { return excluded() || svc.last().obstacle != "" }) {
		return
	}
	svc.update(func() { a.stage = mtmpb.DrainStage_DRAIN_STAGE_DONE })
	svc.cfg.Log.Info("drained", events.Key, overview.EventDrain)
	if retry.Await(ctx, checkEvery, excluded) {
		core.Disconnect()
	}
}
