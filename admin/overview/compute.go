package overview

import (
	"cmp"
	"net"
	"slices"
	"time"

	"mtm/internal/mtm"
)

// source is a node or referee, with what it said.
type source struct {
	Target
	report *report // nil: it did not answer
	err    error
}

// cluster is what Compute works on.
type cluster struct {
	now     time.Time
	nodes   []source // by number
	referee *source
	current *report // of the node that knows the current generation; nil: no node answered
}

// Compute joins the answers that were gathered at the time now.
func Compute(answers []Answer, now time.Time) Overview {
	c := newCluster(answers, now)
	o := Overview{Time: now, Health: OK, Nodes: []Node{}, Links: []Link{}, Referee: c.describeReferee()}
	if r := c.current; r != nil {
		o.Cluster, o.Generation = r.Cluster, r.generation()
		if r.online() {
			o.ClusterLocks, o.Leader, o.Scrub = r.ClusterLocks, r.Leader, r.Scrub
		}
	}
	for _, s := range c.nodes {
		o.Nodes = append(o.Nodes, c.describe(s))
		o.Links = append(o.Links, s.links()...)
	}
	o.Warnings = append([]Warning{}, c.warnings(o)...) // none is [] in JSON, not null
	o.Warnings = append(o.Warnings, o.Scrub.warnings()...)
	for _, a := range answers {
		for _, used := range a.Certificates {
			o.Warnings = append(o.Warnings, used.Warnings(now)...)
		}
	}
	slices.SortStableFunc(o.Warnings, func(a, b Warning) int {
		return cmp.Or(b.Severity.rank()-a.Severity.rank(), a.Code.order()-b.Code.order())
	})
	if len(o.Warnings) > 0 {
		o.Health = []Severity{OK, Warn, Critical}[o.Warnings[0].Severity.rank()]
	}
	return o
}

func newCluster(answers []Answer, now time.Time) *cluster {
	c := &cluster{now: now}
	var silent []source
	for _, a := range answers {
		s := source{Target: a.Target}
		switch s.report, s.err = a.report(); {
		case s.report == nil:
			silent = append(silent, s)
		case s.report.ID == 0:
			c.referee = &s
		default:
			s.ID = s.report.ID
			c.add(s)
			if c.current == nil || s.report.newerThan(c.current) {
				c.current = s.report
			}
		}
	}
	for _, s := range silent {
		c.addSilent(s)
	}
	if c.current != nil {
		for _, id := range c.current.Configured {
			c.add(source{Target: Target{ID: id, Discovered: true}}) // its address may not be known
		}
	}
	c.nodes = slices.DeleteFunc(c.nodes, func(s source) bool { return s.Discovered && c.foreign(s.ID) })
	slices.SortStableFunc(c.nodes, func(a, b source) int { return cmp.Compare(a.ID, b.ID) })
	return c
}

// add keeps the first source of each node.
func (c *cluster) add(s source) {
	if at := slices.IndexFunc(c.nodes, func(o source) bool { return o.ID == s.ID }); at >= 0 && s.ID != 0 {
		c.nodes[at].Discovered = c.nodes[at].Discovered && s.Discovered
		return
	}
	c.nodes = append(c.nodes, s)
}

// addSilent finds out by its address who a target is that did not answer.
func (c *cluster) addSilent(s source) {
	for _, r := range c.reports() {
		s.Referee = s.Referee || r.Referee != nil && r.Referee.Address == s.Address
		if at := slices.IndexFunc(r.Peers, func(p Peer) bool { return p.Address == s.Address }); at >= 0 && s.ID == 0 {
			s.ID = r.Peers[at].ID
		}
	}
	if !s.Referee {
		c.add(s)
	} else if c.referee == nil {
		c.referee = &s
	}
}

// reports are those of the nodes that answered.
func (c *cluster) reports() (all []*report) {
	for _, s := range c.nodes {
		if s.report != nil {
			all = append(all, s.report)
		}
	}
	return all
}

// foreign reports whether the node is known not to be configured: it was dropped, or is yet to be added.
func (c *cluster) foreign(id int) bool {
	return id != 0 && c.current != nil && c.current.Gen > 0 && !slices.Contains(c.current.Configured, id)
}

// connectedTo lists the nodes that have a link to the node.
func (c *cluster) connectedTo(id int) (ids []int) {
	for _, r := range c.reports() {
		if r.ID != id && slices.Contains(r.Connected, id) {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// views are what the nodes that answered know of the node.
func (c *cluster) views(id int) (views []Peer) {
	for _, r := range c.reports() {
		if p, ok := r.peer(id); ok {
			views = append(views, p)
		}
	}
	return views
}

func (c *cluster) describe(s source) Node {
	n := Node{ID: s.ID, Name: nameOf(s.Address, ""), Address: s.Address, Status: Unreachable}
	n.Member = c.current != nil && slices.Contains(c.current.Members, s.ID)
	n.Slow, n.KeptOut = c.slowness(s.ID), c.absence(s.ID)
	r := s.report
	if r == nil {
		n.LastSeen = c.lastSeen(s.ID)
		// The caller may have no route to a node that it did not name. The word of the others is then all there is.
		n.Serving = s.Discovered && c.current != nil && c.current.online() && slices.Contains(c.current.Online, s.ID)
		return n
	}
	n.Name, n.Status, n.Version, n.Postgres, n.LastSeen = nameOf(s.Address, r.Host), r.Status, r.Version, r.Postgres, &c.now
	n.Generation, n.Connected, n.Paused, n.InDoubt, n.Latency = r.generation(), r.Connected, r.Paused, r.Doubts, r.Latency
	n.Serving, n.Draining, n.Databases = r.online() && !c.foreign(s.ID) && !r.has(CodeNoLogin), r.has(CodeDraining), r.Databases
	n.Hang = r.Hang
	if r.Drain != "" {
		n.Status = r.Drain
	} else if r.has(CodePostgresDown) {
		n.Status = string(mtm.StatusDisabled) // the state machine knows only that its links are down
	}
	if r.Donor != 0 {
		n.Lag = &Lag{Donor: r.Donor, Bytes: r.Behind, Rows: r.Rows, BytesPerSecond: r.Rate, SecondsLeft: r.Left}
	} else if r.Status == string(mtm.StatusOnline) && !r.has(CodePostgresDown) {
		n.Lag = &Lag{}
	}
	return n
}

func (c *cluster) lastSeen(id int) (seen *time.Time) {
	if len(c.connectedTo(id)) > 0 {
		return &c.now
	}
	for _, p := range c.views(id) {
		if p.Silent == nil {
			continue
		}
		if at := c.now.Add(-time.Duration(*p.Silent * float64(time.Second))); seen == nil || at.After(*seen) {
			seen = &at
		}
	}
	return seen
}

// nameOf is the host of an address, or the machine's own name where that is an IP address.
func nameOf(address, machine string) string {
	host, _, _ := net.SplitHostPort(address)
	if host == "" || net.ParseIP(host) != nil {
		return cmp.Or(machine, host)
	}
	return host
}

func (s source) links() (links []Link) {
	if s.report == nil {
		return nil
	}
	for _, id := range s.report.Configured {
		if p, _ := s.report.peer(id); id != s.ID {
			links = append(links, Link{From: s.ID, To: id, Up: slices.Contains(s.report.Connected, id), RTT: p.RTT, Error: p.Error})
		}
	}
	return links
}

func (c *cluster) describeReferee() *Referee {
	ref := Referee{Status: Unreachable, ReachedBy: []int{}}
	for _, r := range c.reports() {
		if r.Referee == nil {
			continue
		}
		ref.Address = r.Referee.Address
		if r.Referee.Reachable && !r.stopped() { // a node that cannot serve has stopped asking
			ref.ReachedBy, ref.Holder = append(ref.ReachedBy, r.ID), cmp.Or(r.Referee.Holder, ref.Holder)
		}
	}
	if s := c.referee; s != nil {
		ref.Address = cmp.Or(s.Address, ref.Address)
		if r := s.report; r != nil {
			ref.Status, ref.Version, ref.Holder = r.Status, r.Version, r.Holder
		}
	} else if ref.Address == "" {
		return nil
	}
	ref.Name = nameOf(ref.Address, "")
	return &ref
}
