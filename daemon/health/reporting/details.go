package reporting

import (
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/disks"
	"mtm/daemon/events"
	"mtm/daemon/metrics"
	"mtm/daemon/store"
	"mtm/dmq"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/process/retry"
	"mtm/sql/schema"
)

// Monitoring is what a Reporter needs for the causes of a status, for events, and to ask other nodes.
type Monitoring struct {
	Events      *events.Log
	Retries     *retry.Board // nil: none
	Latency     *metrics.Latency
	Outcomes    *metrics.Databases       // nil: none
	Replicated  func() []schema.Database // whose Outcomes are shown
	Outage      func() error             // why PostgreSQL cannot be used
	PeerAddress func(store.Node) string  // where this node dials another
	PeerListen  string
	Referee     string // host:port; empty: none
	DataDir     string
	Spaces      func() []disks.Space // nil: none
	Certs       cert.Files
}

// observed is what the Reporter learns while the daemon runs. Each part is nil until it is known.
type observed struct {
	links       atomic.Pointer[dmq.Queue]
	certificate atomic.Pointer[cert.Watch]
	server      atomic.Pointer[server]
	backups     atomic.Pointer[[]overview.Warning]
	exits       [mtm.MaxNodes + 1]atomic.Pointer[exit] // by node
}

// server is the node's PostgreSQL, as last seen.
type server struct {
	version string
}

// exit is what the mtmd of another node said when it ended.
type exit struct {
	at      time.Time
	failure string
}

// exitGrace is how long after an exit report a heartbeat may still be one of the process that ended.
const exitGrace = time.Second

var hostname = sync.OnceValue(func() string {
	name, _ := os.Hostname() // without one, the address names the node
	return name
})

// Attach gives the Reporter the links of a member.
func (rep *Reporter) Attach(links *dmq.Queue) { rep.seen.links.Store(links) }

func (rep *Reporter) outage() error {
	if rep.cfg.Monitoring.Outage == nil {
		return nil
	}
	return rep.cfg.Monitoring.Outage()
}

func (rep *Reporter) damage() overview.Damage {
	if rep.cfg.Damage == nil {
		return ""
	}
	return rep.cfg.Damage()
}

// details describes the node, whose status is s; nil: it is not part of a running cluster.
func (rep *Reporter) details(s *coordinator.Status) overview.Details {
	d := overview.Details{Host: hostname(), Postgres: &overview.Postgres{Up: rep.outage() == nil}, Problems: rep.problems(s)}
	if s != nil {
		rep.addPace(&d, *s)
	}
	if pg := rep.seen.server.Load(); pg != nil {
		d.Postgres.Version, _, _ = strings.Cut(pg.version, " ") // a packager's suffix follows
	}
	if rep.cfg.Shared != nil {
		d.Shared = rep.cfg.Shared()
	}
	if rep.cfg.Scrub != nil {
		d.Scrub = rep.cfg.Scrub()
	}
	d.Damage = rep.damage()
	if l := rep.cfg.Monitoring.Latency; l != nil {
		d.Latency = l.Recent(time.Now())
	}
	if m := rep.cfg.Monitoring; m.Outcomes != nil {
		for _, db := range m.Replicated() {
			o := m.Outcomes.Of(db.ID)
			d.Databases = append(d.Databases, overview.Database{Name: db.Name, Committed: o.Committed, Failed: o.Failed})
		}
	}
	for _, n := range rep.others(s) {
		d.Peers = append(d.Peers, rep.peer(n))
	}
	return d
}

// storedNodes are the nodes that have an address, including this one and those that were dropped.
func (rep *Reporter) storedNodes() (nodes []store.Node) {
	if rep.cfg.Store == nil {
		return nil
	}
	if c, err := rep.cfg.Store.LoadCluster(); err == nil && c != nil {
		for _, n := range c.Nodes {
			if !n.Gone() {
				nodes = append(nodes, n)
			}
		}
	}
	return nodes
}

// others are the other nodes; only the configured ones, if s tells which those are.
func (rep *Reporter) others(s *coordinator.Status) (nodes []store.Node) {
	for _, n := range rep.storedNodes() {
		if n.ID != rep.cfg.NodeID && (s == nil || s.Generation.Configured.Has(n.ID)) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (rep *Reporter) peer(n store.Node) overview.Peer {
	link, heard := rep.link(n.ID)
	p := overview.Peer{ID: int(n.ID), Address: n.Peer, Connected: link.Connected, Error: link.LastError}
	if !heard.IsZero() {
		p.Silent = new(time.Since(heard).Seconds())
	}
	if link.Connected {
		p.RTT = link.RTT.Seconds()
	} else if e := rep.lastExit(n.ID); e != nil {
		p.Exit = &overview.Exit{Age: time.Since(e.at).Seconds(), Error: e.failure}
	}
	return p
}

// link is the state of the link to a node, and when that node was last heard.
func (rep *Reporter) link(id mtm.NodeID) (dmq.PeerStats, time.Time) {
	if links := rep.seen.links.Load(); links != nil {
		for _, stats := range links.Stats() {
			if stats.Node == id {
				stats.LastError = overview.Plain(stats.LastError)
				return stats, links.LastHeard(id)
			}
		}
	}
	return dmq.PeerStats{}, time.Time{}
}

// lastExit is why a node's mtmd ended; nil: it did not say, or it has been heard since.
func (rep *Reporter) lastExit(id mtm.NodeID) *exit {
	e := rep.seen.exits[id].Load()
	if _, heard := rep.link(id); e == nil || heard.After(e.at.Add(exitGrace)) {
		return nil
	}
	return e
}
