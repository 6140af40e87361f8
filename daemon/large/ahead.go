package large

import (
	"io"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"mtm/coordinator"
	"mtm/daemon/metrics"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/logrep/apply"
)

var (
	aheadOpen = metrics.DeclareGauge("mtm_apply_ahead_open",
		"[Early starts](glossary.md#early-start) in progress: large transactions that this node applies while they still run on a "+
			"[peer](glossary.md#peer).")
	aheadOutcomes = metrics.DeclareCounter("mtm_apply_ahead_total",
		"Early starts that have ended. With `adopted`, the commit used the work; any other outcome says why it was discarded.", "outcome")
)

// Core is the node's state machine, with its applier.
type Core interface {
	Status() *coordinator.Status // nil: the node is not part of a running cluster
	ApplyAhead(apply.Growing) mtm.Follower
}

// Config is what an Ahead needs.
type Config struct {
	Timeout  time.Duration // apply_ahead_timeout; 0: this node neither sends nor applies ahead
	Core     Core
	Open     func(spill string) (io.ReadCloser, error) // also a file that still grows
	Registry prometheus.Registerer
}

// Ahead sends this node's large transactions ahead, and has those of others applied. It is safe for concurrent use.
type Ahead struct {
	cfg      Config
	queue    atomic.Pointer[dmq.Queue]
	open     prometheus.Gauge
	outcomes *prometheus.CounterVec
}

// NewAhead makes an Ahead, and registers its metrics. It starts no goroutine.
func NewAhead(cfg Config) *Ahead {
	svc := &Ahead{cfg: cfg, open: aheadOpen.New(), outcomes: aheadOutcomes.NewVec()}
	for _, outcome := range apply.AheadOutcomes() { // so that they are listed from the start
		svc.outcomes.WithLabelValues(string(outcome))
	}
	cfg.Registry.MustRegister(svc.open, svc.outcomes)
	return svc
}

// Transport is for dmq.Config.Ahead.
func (svc *Ahead) Transport() dmq.Ahead {
	if svc.cfg.Timeout == 0 {
		return dmq.Ahead{}
	}
	return dmq.Ahead{Open: svc.cfg.Open, Idle: svc.cfg.Timeout, Receive: svc.receive}
}

// Attach gives the queue of the running member.
func (svc *Ahead) Attach(q *dmq.Queue) { svc.queue.Store(q) }

// Send is for logrep.Config.Follow: it sends a spill file to the other members as it grows.
func (svc *Ahead) Send(spill string) mtm.Follower {
	q, s := svc.queue.Load(), svc.cfg.Core.Status()
	if q == nil || s == nil || s.Status != mtm.StatusOnline {
		return nil
	}
	return q.SendAhead(s.Generation.Members, spill)
}

// receive makes an early start on a spill file that origin fills.
func (svc *Ahead) receive(origin mtm.NodeID, spill string) mtm.Follower {
	began := svc.cfg.Core.Status()
	if !commitsWith(began, origin) {
		return nil
	}
	svc.open.Inc()
	return svc.cfg.Core.ApplyAhead(apply.Growing{
		Origin: origin, Gen: began.Generation.Num, Spill: spill, Open: svc.cfg.Open, Idle: svc.cfg.Timeout,
		Valid: func() bool {
			s := svc.cfg.Core.Status()
			return commitsWith(s, origin) && s.Generation.Num == began.Generation.Num
		},
		Done: func(outcome apply.AheadOutcome) {
			svc.open.Dec()
			svc.outcomes.WithLabelValues(string(outcome)).Inc()
		},
	})
}

// commitsWith reports whether the node of s is online, and origin a member that it reaches.
func commitsWith(s *coordinator.Status, origin mtm.NodeID) bool {
	return s != nil && s.Status == mtm.StatusOnline && s.Generation.Members.Intersect(s.Connected).Has(origin)
}
