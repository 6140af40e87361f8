package reporting

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/localpg"
	"mtm/daemon/metrics"
	"mtm/daemon/store"
	"mtm/internal/mtm"
	"mtm/logrep"
)

// Core is the state machine, as engine.Engine offers it.
type Core interface {
	Status() *coordinator.Status
	Refusal() *mtm.Error
	LeaseHeld() bool
	Began(age uint64) uint64
	Progress(coordinator.Status) engine.Progress
	Hang(coordinator.Status) engine.Hang
	TurnDelay() engine.TurnDelay
	Referee() *engine.RefereeReport
}

// Config is what a Reporter needs.
type Config struct {
	NodeID   mtm.NodeID
	Cluster  string
	Version  string
	Conninfo string // where clients find this node
	Core     Core
	Warnings func() []overview.Warning // their messages are also in Report.Warnings
	Store    *store.Store
	Registry *prometheus.Registry
	Connect  localpg.ConnectFunc
	Revival  *logrep.Revival
	Silence  time.Duration // heartbeat_recv_timeout: after so long the others go on without a frozen node
	Log      *slog.Logger

	ClusterLocks func() bool
	Leader       func() mtm.NodeID // 0: none is known
	Primary      func() bool       // this node is the leader; a load balancer asks

	Drain      func() string                             // "draining", "drained" or ""; nil: always ""
	Checks     []func() []overview.Warning               // the problems that other parts know of; none may block
	Shared     func() *overview.Shared                   // may be nil
	Scrub      func() *overview.Scrub                    // may be nil
	Damage     func() overview.Damage                    // may be nil
	Full       func() (nodes mtm.NodeSet, minority bool) // those with a full disk; may be nil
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

var (
	onlineGauge = metrics.DeclareGauge("mtm_online",
		"1 while this node serves clients, otherwise 0.")
	connectedGauge = metrics.DeclareGauge("mtm_nodes_connected",
		"The nodes that this node is connected to, itself included. It is below `mtm_nodes_configured` while a node or a link is down.")
	configuredGauge = metrics.DeclareGauge("mtm_nodes_configured",
		"The number of [configured nodes](glossary.md#configured-nodes).")
	inDoubtGauge = metrics.DeclareGauge("mtm_in_doubt",
		"Transactions that are [in doubt](troubleshooting.md#transactions-in-doubt) because their [origin](glossary.md#origin) failed during "+
			"the commit. They keep their locks until a majority decides.")
	behindGauge = metrics.DeclareGauge("mtm_bytes_behind",
		"The bytes of missed commits that this node has yet to apply during its [recovery](glossary.md#recovery).")
)

// gauges tell of the node what its status does, for alerts.
func (rep *Reporter) gauges() []prometheus.Collector {
	gauge := func(g metrics.Gauge, value func(Report) float64) prometheus.Collector {
		return g.NewFunc(func() float64 { return value(rep.Report()) })
	}
	return []prometheus.Collector{
		causeGauges{rep},
		gauge(onlineGauge, func(r Report) float64 {
			if rep.serves(r) {
				return 1
			}
			return 0
		}),
		gauge(connectedGauge, func(r Report) float64 { return float64(len(r.Connected)) }),
		gauge(configuredGauge, func(r Report) float64 { return float64(len(r.GenConfigured)) }),
		gauge(inDoubtGauge, func(r Report) float64 { return float64(r.InDoubt) }),
		gauge(behindGauge, func(r Report) float64 { return float64(r.Behind) }),
	}
}
