package reporting

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/node/engine"
	"mtm/internal/node/localpg"
	"mtm/internal/node/store"
	"mtm/internal/operator/overview"
	"mtm/logrep"
	"mtm/sql/schema"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Refusal() *mtm.Error
	LeaseHeld() bool
	Began(age uint64) uint64
	Progress(coordinator.Status) engine.Progress
	Hang(coordinator.Status) engine.Hang
	Referee() *engine.RefereeReport
}

// Config is what a Reporter needs.
type Config struct {
	NodeID   mtm.NodeID
	Cluster  string
	Version  string
	Conninfo string // where clients find this node
	Core     Core
	Warnings func() []string
	Store    *store.Store
	Registry *prometheus.Registry
	Connect  localpg.ConnectFunc
	Revival  *logrep.Revival
	Log      *slog.Logger

	ClusterLocks func() bool
	Leader       func() mtm.NodeID // 0: none is known
	Primary      func() bool       // this node is the leader; a load balancer asks

	Drain      func() string               // "draining", "drained" or ""; nil: always ""
	Checks     []func() []overview.Warning // the problems that other parts know of; none may block
	Shared     func() *overview.Shared     // may be nil
	Scrub      func() *overview.Scrub      // may be nil
	Damage     func() overview.Damage      // may be nil
	Monitoring Monitoring
}

// Reporter describes the node's status. It is safe for concurrent use.
type Reporter struct {
	cfg   Config
	seen  observed
	cache overviewCache
}

// New makes a Reporter. It starts no goroutine, and records the daemon's start: no part runs yet, so that event comes first.
func New(cfg Config) *Reporter {
	rep := &Reporter{cfg: cfg}
	if cfg.Monitoring.Events != nil {
		rep.record(overview.EventMtmd, overview.Notice, "mtmd %s started", cfg.Version)
	}
	return rep
}

// AnswerFunc answers a question that a session asks in SQL; "" is NULL.
type AnswerFunc func(context.Context, schema.Question) (string, *mtm.Error)

// gauges tell of the node what its status does, for alerts.
func (rep *Reporter) gauges() []prometheus.Collector {
	gauge := func(name, help string, value func(Report) float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return value(rep.Report()) })
	}
	return []prometheus.Collector{
		causeGauges{rep},
		gauge("mtm_online", "1 when the node serves, else 0.", func(r Report) float64 {
			if rep.serves(r) {
				return 1
			}
			return 0
		}),
		gauge("mtm_nodes_connected", "Nodes that this one is connected to, itself included.", func(r Report) float64 { return float64(len(r.Connected)) }),
		gauge("mtm_nodes_configured", "Nodes of the cluster.", func(r Report) float64 { return float64(len(r.GenConfigured)) }),
		gauge("mtm_in_doubt", "Transactions whose origin is lost, and that wait for a majority.", func(r Report) float64 { return float64(r.InDoubt) }),
		gauge("mtm_bytes_behind", "Bytes that the node has left to catch up.", func(r Report) float64 { return float64(r.Behind) }),
	}
}
