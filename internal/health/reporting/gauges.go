package reporting

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"mtm"
	"mtm/internal/operator/overview"
)

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	buildInfo        = describe("mtm_build_info", "Always 1; the labels describe this mtmd.", "version", "cluster", "node")
	problem          = describe("mtm_problem", "1 while the node reports a problem with this cause; mtmctl status has its text.", "code", "severity")
	postgresUp       = describe("mtm_postgres_up", "0 while the node cannot use its PostgreSQL, else 1.")
	paused           = describe("mtm_paused", "1 while elections are paused on this node.")
	generation       = describe("mtm_generation", "The number of the node's generation.")
	members          = describe("mtm_generation_members", "Nodes that take part in every commit.")
	peerConnected    = describe("mtm_peer_connected", "1 while the link to the other node is up.", "peer")
	peerRTT          = describe("mtm_peer_rtt_seconds", "Average round-trip time of heartbeats, while the link is up.", "peer")
	peerMessages     = describe("mtm_peer_messages_total", "Messages that were sent to the other node, without heartbeats.", "peer")
	refereeReachable = describe("mtm_referee_reachable", "1 if the referee answered the node's last request.")
	diskFree         = describe("mtm_disk_free_bytes", "Free space on the disk of data_dir, or of a local PostgreSQL.", "disk")
	diskSize         = describe("mtm_disk_size_bytes", "Size of that disk.", "disk")
	scrubDone        = describe("mtm_scrub_done_ratio", "The share of the scrub's pass that is done; 0 between passes.")
	scrubAge         = describe("mtm_scrub_age_seconds", "Time since the scrub last ended a full pass, or for which it has ended none.")
	databaseCommits  = describe("mtm_database_commits_total", "Commits that began on this node, in each replicated database.", "database", "outcome")
)

// causeGauges export what explains the node's status.
type causeGauges struct{ rep *Reporter }

// Describe implements prometheus.Collector.
func (causeGauges) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		buildInfo, problem, postgresUp, paused, generation, members, peerConnected, peerRTT, peerMessages, refereeReachable, diskFree, diskSize, databaseCommits,
		nodeSlow, nodeOut, commitHang, refusedCommits, scrubDone, scrubAge,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (g causeGauges) Collect(out chan<- prometheus.Metric) {
	ofKind := func(kind prometheus.ValueType) func(*prometheus.Desc, float64, ...string) {
		return func(d *prometheus.Desc, value float64, labels ...string) {
			if m, err := prometheus.NewConstMetric(d, kind, value, labels...); err == nil { // it refuses a label that is not UTF-8
				out <- m
			}
		}
	}
	gauge, counter := ofKind(prometheus.GaugeValue), ofKind(prometheus.CounterValue)
	flag := map[bool]float64{true: 1}
	r := g.rep.Report()
	countRefusals(g.rep.cfg.Core.Status(), counter)
	gauge(buildInfo, 1, r.Version, r.Cluster, strconv.Itoa(r.NodeID))
	gauge(postgresUp, flag[r.Postgres.Up])
	gauge(paused, flag[r.Paused])
	gauge(generation, float64(r.GenNum))
	gauge(members, float64(len(r.GenMembers)))
	exported := map[overview.Warning]bool{}
	for _, w := range r.Problems {
		if series := (overview.Warning{Code: w.Code, Severity: w.Severity}); !exported[series] {
			exported[series] = true
			gauge(problem, 1, string(w.Code), string(w.Severity))
		}
	}
	for _, p := range r.Peers {
		gauge(peerConnected, flag[p.Connected], strconv.Itoa(p.ID))
		link, _ := g.rep.link(mtm.NodeID(p.ID))
		counter(peerMessages, float64(link.Sent), strconv.Itoa(p.ID))
		if p.Connected {
			gauge(peerRTT, p.RTT, strconv.Itoa(p.ID))
		}
	}
	for _, id := range r.GenConfigured {
		paceGauges(r, id, gauge)
	}
	for _, d := range r.Databases {
		counter(databaseCommits, float64(d.Committed), d.Name, "committed")
		counter(databaseCommits, float64(d.Failed), d.Name, "failed")
	}
	if r.Scrub != nil {
		gauge(scrubDone, r.Scrub.Done)
		gauge(scrubAge, r.Scrub.Age(time.Now()).Seconds())
	}
	if r.Referee != nil {
		gauge(refereeReachable, flag[r.Referee.Reachable])
	}
	for _, d := range g.rep.disks() {
		gauge(diskFree, float64(d.free), d.name)
		gauge(diskSize, float64(d.size), d.name)
	}
}
