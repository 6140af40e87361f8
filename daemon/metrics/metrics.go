package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/text/public"
)

var (
	commitPhases = DeclareHistogram("mtm_commit_phase_seconds",
		"The time that this node's commits spend in each [phase](troubleshooting.md#slow-commits), and in `total`. The phase `apply` times its work "+
			"on peers' transactions, and `journal` the syncs of its [journal](glossary.md#journal).", "phase")
	commits = DeclareCounter("mtm_commits_total",
		"Commits that began on this node, by the SQLSTATE that the client received: `00000` for success, and `other` for all that PostgreSQL "+
			"does not define.", "sqlstate")
	incidents = DeclareCounter("mtm_incidents_total",
		"[Incidents](glossary.md#incident): signs that this node's data may differ from its peers'. **It must stay 0.** If it rises, [repair "+
			"the rows](repair.md#repair-rows-that-differ).")
	lostNotifications = DeclareCounter("mtm_notifications_lost_total",
		"`NOTIFY` messages that may not have reached the listeners on every node.")
	pledges = DeclareCounter("mtm_pledges_total",
		"[Pledges](glossary.md#pledge): how often this node, while no client read on it, let a peer acknowledge a commit before it was finished "+
			"here.")
	failedProbes = DeclareCounter("mtm_failed_probes_total",
		"Failed [probes](glossary.md#probe): the small writes by which `mtmd` regularly measures its PostgreSQL's delay.")
	readerWaits = DeclareCounter("mtm_reader_waits_total",
		"Client requests that waited because of a pledge, until this node had finished the commit.")
	certificateExpiry = DeclareGauge("mtm_certificate_expiry_timestamp_seconds",
		"The Unix time at which the certificate expires that this node or referee shows to the nodes.")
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
		Registry:     prometheus.NewRegistry(),
		phases:       commitPhases.NewVec(prometheus.ExponentialBuckets(50e-6, 1.6, 24)),
		outcomes:     commits.NewVec(),
		Incident:     incidents.New(),
		Unheard:      lostNotifications.New(),
		Pledges:      pledges.New(),
		FailedProbes: failedProbes.New(),
		ReaderWaits:  readerWaits.New(),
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
	return certificateExpiry.NewFunc(func() float64 { return float64(w.Expiry().Unix()) })
}
