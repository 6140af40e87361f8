package reporting

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"mtm/daemon/metrics"
	"mtm/internal/mtm"
)

var (
	buildInfo = metrics.DeclareGauge("mtm_build_info",
		"Always 1. The labels give `mtmd`'s version, the cluster's name and the node's number.", "version", "cluster", "node").Sampled()
	problem = metrics.DeclareGauge("mtm_problem",
		"1 for each [warning](warnings.md) that this node reports about itself. `mtmctl status` shows its text.", "code", "severity").Sampled()
	postgresUp = metrics.DeclareGauge("mtm_postgres_up",
		"0 while `mtmd` cannot use its PostgreSQL, otherwise 1.").Sampled()
	paused = metrics.DeclareGauge("mtm_paused",
		"1 between `mtmctl pause` and `mtmctl resume`. While [elections are paused](maintenance.md#pause-elections), the cluster cannot go on "+
			"without a node that fails.").Sampled()
	generation = metrics.DeclareGauge("mtm_generation",
		"The number of the current [generation](glossary.md#generation). It rises whenever a node leaves or returns.").Sampled()
	members = metrics.DeclareGauge("mtm_generation_members",
		"The number of [members](glossary.md#member).").Sampled()
	peerConnected = metrics.DeclareGauge("mtm_peer_connected",
		"1 while the link to the peer is up.", "peer").Sampled()
	peerRTT = metrics.DeclareGauge("mtm_peer_rtt_seconds",
		"The average round-trip time of heartbeats to the peer, while the link is up.", "peer").Sampled()
	peerMessages = metrics.DeclareCounter("mtm_peer_messages_total",
		"Messages sent to the peer, without heartbeats.", "peer").Sampled()
	refereeReachable = metrics.DeclareGauge("mtm_referee_reachable",
		"1 if the referee answered this node's last request. A cluster without a referee lacks this metric.").Sampled()
	diskFree = metrics.DeclareGauge("mtm_disk_free_bytes",
		"The free space on the disk of `mtmd`'s `data_dir`, or of a local PostgreSQL's data directory or WAL. The label is `data_dir`, `postgres` or `wal`.", "disk").Sampled()
	diskSize = metrics.DeclareGauge("mtm_disk_size_bytes",
		"The size of each disk of `mtm_disk_free_bytes`.", "disk").Sampled()
	scrubDone = metrics.DeclareGauge("mtm_scrub_done_ratio",
		"The completed share of the scrub's current pass; 0 between passes.").Sampled()
	scrubAge = metrics.DeclareGauge("mtm_scrub_age_seconds",
		"The time since the [scrub](scrub.md#the-scrub) last ended a full pass or, before the first, since the cluster began to schedule passes.").Sampled()
	databaseCommits = metrics.DeclareCounter("mtm_database_commits_total",
		"Commits that began on this node, by replicated database; the outcome is `committed` or `failed`. A new database name appears within 5 "+
			"s.", "database", "outcome").Sampled()
)

// sampleFunc exports one series of a metric.
type sampleFunc func(m metrics.Sampled, value float64, labels ...string)

// causeGauges export what explains the node's status.
type causeGauges struct{ rep *Reporter }

// Describe implements prometheus.Collector.
func (causeGauges) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []metrics.Sampled{
		buildInfo, problem, postgresUp, paused, generation, members, peerConnected, peerRTT, peerMessages, refereeReachable, diskFree, diskSize, databaseCommits,
		nodeSlow, nodeOut, commitHang, refusedCommits, scrubDone, scrubAge,
	} {
		d.Describe(out)
	}
}

// Collect implements prometheus.Collector.
func (g causeGauges) Collect(out chan<- prometheus.Metric) {
	sample := func(m metrics.Sampled, value float64, labels ...string) { m.Collect(out, value, labels...) }
	flag := map[bool]float64{true: 1}
	r := g.rep.Report()
	countRefusals(g.rep.cfg.Core.Status(), sample)
	sample(buildInfo, 1, r.Version, r.Cluster, strconv.Itoa(r.NodeID))
	sample(postgresUp, flag[r.Postgres.Up])
	sample(paused, flag[r.Paused])
	sample(generation, float64(r.GenNum))
	sample(members, float64(len(r.GenMembers)))
	exported := map[[2]string]bool{}
	for _, w := range r.Problems {
		if series := [2]string{string(w.Code), string(w.Severity)}; !exported[series] {
			exported[series] = true
			sample(problem, 1, string(w.Code), string(w.Severity))
		}
	}
	for _, p := range r.Peers {
		sample(peerConnected, flag[p.Connected], strconv.Itoa(p.ID))
		link, _ := g.rep.link(mtm.NodeID(p.ID))
		sample(peerMessages, float64(link.Sent), strconv.Itoa(p.ID))
		if p.Connected {
			sample(peerRTT, p.RTT, strconv.Itoa(p.ID))
		}
	}
	for _, id := range r.GenConfigured {
		paceGauges(r, id, sample)
	}
	for _, d := range r.Databases {
		sample(databaseCommits, float64(d.Committed), d.Name, "committed")
		sample(databaseCommits, float64(d.Failed), d.Name, "failed")
	}
	if r.Scrub != nil {
		sample(scrubDone, r.Scrub.Done)
		sample(scrubAge, r.Scrub.Age(time.Now()).Seconds())
	}
	if r.Referee != nil {
		sample(refereeReachable, flag[r.Referee.Reachable])
	}
	if spaces := g.rep.cfg.Monitoring.Spaces; spaces != nil {
		for _, d := range spaces() {
			sample(diskFree, float64(d.Free), d.Name)
			sample(diskSize, float64(d.Size), d.Name)
		}
	}
}
