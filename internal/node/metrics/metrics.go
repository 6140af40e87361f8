package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"mtm"
	"mtm/cert"
	"mtm/internal/base/public"
)

// Metrics are what Prometheus reads at /metrics.
type Metrics struct {
	Registry *prometheus.Registry
	phases   *prometheus.HistogramVec
	outcomes *prometheus.CounterVec
	Incident prometheus.Counter
	Unheard  prometheus.Counter
	Locks    *Locks
	Groups   *Groups

	Pledges, ReaderWaits, FailedProbes prometheus.Counter

	Databases Databases // package reporting exports them, by name
}

// New registers the metrics in a new registry.
func New() *Metrics {
	m := &Metrics{
		Registry: prometheus.NewRegistry(),
		phases: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "mtm_commit_phase_seconds", Help: "Time spent in each phase of commits that began on this node, and of journal writes.",
			Buckets: prometheus.ExponentialBuckets(50e-6, 1.6, 24),
		}, []string{"phase"}),
		outcomes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "mtm_commits_total", Help: "Commits that began on this node, by SQLSTATE of the answer (00000: committed).",
		}, []string{"sqlstate"}),
		Incident: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_incidents_total", Help: "Writes that PostgreSQL committed without the cluster.",
		}),
		Unheard: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_notifications_lost_total", Help: "Notifications that may not have reached another node's listeners.",
		}),
		Pledges: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_pledges_total", Help: "Votes of this node that let the writer go on without waiting for the commit here.",
		}),
		FailedProbes: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_failed_probes_total", Help: "Test writes in this node's PostgreSQL that failed.",
		}),
		ReaderWaits: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "mtm_reader_waits_total", Help: "Requests that waited until this node had finished such commits.",
		}),
	}
	m.Registry.MustRegister(m.phases, m.outcomes, m.Incident, m.Unheard, m.Pledges, m.ReaderWaits, m.FailedProbes, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	m.Locks, m.Groups = newLocks(m.Registry), newGroups(m.Registry)
	return m
}

// Phase records how long a phase took.
func (m *Metrics) Phase(name string, d time.Duration) {
	m.phases.WithLabelValues(name).Observe(d.Seconds())
}

// Committed counts a commit of this node that got its permit at began; err is its outcome.
func (m *Metrics) Committed(database mtm.DatabaseID, began time.Time, err *mtm.Error) {
	m.Databases.Count(database, err)
	code := "00000"
	if err != nil {
		if code = err.Code; !public.Code(code) {
			code = "other"
		}
	}
	m.outcomes.WithLabelValues(code).Inc()
	if err == nil {
		m.Phase("total", time.Since(began))
	}
}

// ExpiryGauge is for alerts, on nodes and referees.
func ExpiryGauge(w *cert.Watch) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mtm_certificate_expiry_timestamp_seconds", Help: "When the certificate that this node shows to the others expires, in Unix time.",
	}, func() float64 { return float64(w.Expiry().Unix()) })
}
