package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/proto"
)

// doubtCritical is the age, in seconds, from which a transaction in doubt is critical: a majority decides one within moments.
const doubtCritical = 60

func (c *cluster) warnings(o Overview) []Warning {
	var all []Warning
	if len(o.Serving()) == 0 {
		all = append(all, c.whyNoWrites(o))
	}
	for _, s := range c.nodes {
		if c.isOlder(s) {
			all = append(all, olderNode.About(s.ID, "it "+proto.TooOld, ""))
		}
		if s.report == nil {
			all = append(all, c.whySilent(s))
		} else {
			all = append(all, c.aboutNode(s.report)...)
		}
	}
	return slices.Concat(all, c.aboutSlowNodes(o), c.aboutLinks(), c.aboutReferee(o.Referee), aboutPause(o), c.aboutDrift(), aboutVersions(o))
}

// whyNoWrites explains a cluster in which no node serves.
func (c *cluster) whyNoWrites(o Overview) Warning {
	w := noWrites.New("no node accepts writes", "")
	if c.current == nil {
		w.Message = "no node answers"
		return w
	}
	if c.current.online() && c.current.has(CodeNoLogin) {
		w.Message = "no node takes a login, so only sessions that are open can write"
		return w
	}
	if slices.ContainsFunc(o.Nodes, func(n Node) bool { return !n.Answered() }) {
		w.Message = "no node that answers accepts writes"
	}
	var able, missing []int
	paused := false
	for _, r := range c.reports() {
		if paused = paused || r.Paused; !r.stopped() && !c.foreign(r.ID) {
			able = append(able, r.ID)
		}
	}
	for _, id := range o.Generation.Members {
		if !slices.Contains(able, id) {
			missing = append(missing, id)
		}
	}
	configured := o.Generation.Configured
	pair := o.Referee != nil && len(configured) == 2 && len(able) == 1
	switch {
	case len(able) == 0 || len(configured) == 0: // the nodes' own warnings say why
	case paused && len(missing) > 0 && (pair || 2*len(able) > len(configured)):
		w.Message += ": elections are paused, so the cluster cannot continue without " + NodeList(missing)
		w.Hint = "Bring the missing nodes back, or run mtmctl resume."
	case pair && o.Referee.Holder != 0 && o.Referee.Holder != able[0]:
		w.Message += fmt.Sprintf(": node %d holds the referee's grant, and may have commits that node %d lacks", o.Referee.Holder, able[0])
		w.Hint = c.howToRegain([]int{o.Referee.Holder}, 1)
	case pair && len(o.Referee.ReachedBy) == 0:
		w.Message += fmt.Sprintf(": node %d reaches neither the other node nor the referee", able[0])
		w.Hint = "Bring one of them back."
	case !pair && 2*len(able) <= len(configured):
		w.Message += fmt.Sprintf(": of nodes %s only %s can take part, which is no majority", List(configured), NodeList(able))
		w.Hint = c.howToRegain(configured, len(configured)/2+1)
	}
	return w
}

// howToRegain is the hint for a cluster that needs so many of the nodes. A forced quorum gives up commits, so the hint names it only if too
// few of them are known to exist.
func (c *cluster) howToRegain(nodes []int, needed int) string {
	const hint = "Bring the missing nodes back, as their own warnings say."
	for _, s := range c.nodes {
		if slices.Contains(nodes, s.ID) && !c.mayBeLost(s) {
			needed--
		}
	}
	if needed <= 0 {
		return hint
	}
	return hint + " If they are lost for good, see mtmctl force-quorum."
}

// mayBeLost reports whether a node says that its data is of no use, or its machine gives no sign of life.
func (c *cluster) mayBeLost(s source) bool {
	if r := s.report; r != nil {
		return r.has(CodeNotInCluster) || r.has(CodeTooFarBehind) || r.has(CodeDropped)
	}
	failure, exit := c.lastSigns(s)
	return len(c.connectedTo(s.ID)) == 0 && exit == nil && !isTLS(failure) && !isRefused(failure)
}

// lastSigns is why a silent node cannot be reached, from here or else from a peer, and what its mtmd said last.
func (c *cluster) lastSigns(s source) (failure string, exit *Exit) {
	if s.err != nil {
		failure = s.err.Error()
	}
	for _, p := range c.views(s.ID) {
		if failure = cmp.Or(failure, p.Error); p.Exit != nil && (exit == nil || p.Exit.Age < exit.Age) {
			exit = p.Exit
		}
	}
	return failure, exit
}

// whySilent explains a node that did not answer.
func (c *cluster) whySilent(s source) Warning {
	if c.foreign(s.ID) {
		w := KindDropped.About(s.ID, "it does not answer, and is not one of the cluster's nodes", "If it was dropped, remove it from --node and MTM_NODES.")
		w.Severity = Notice
		return w
	}
	w := unreachable.About(s.ID, "", "")
	failure, exit := c.lastSigns(s)
	if by := c.connectedTo(s.ID); len(by) > 0 {
		if s.Discovered {
			w.Severity = Notice
		}
		if s.err == nil {
			w.Message, w.Hint = "it was not asked, but is connected to "+NodeList(by), "Name it with --node."
			return w
		}
		w.Message = fmt.Sprintf("it is connected to %s, but cannot be asked from here: %s", NodeList(by), Cause(failure))
		return refusedCertificate(w, failure)
	}
	switch {
	case isTLS(failure): // so it runs, whatever it said last
		w.Message = Cause(failure)
		w = refusedCertificate(w, failure)
	case exit != nil && exit.Error != "":
		w = mtmdFailed.About(s.ID, fmt.Sprintf("mtmd exited %s ago: %s", seconds(exit.Age), exit.Error), "Remove the cause, and start mtmd.")
	case exit != nil:
		w = mtmdStopped.About(s.ID, fmt.Sprintf("mtmd was stopped %s ago", seconds(exit.Age)), "Start mtmd.")
	default:
		w.Message, w.Hint = cmp.Or(Cause(failure), "it is not connected to any node that answered"), reachHint(failure)
	}
	if s.ID == 0 {
		w.Message = s.Address + ": " + w.Message
	}
	return w
}

// aboutNode lists what a node that answered knows about itself.
func (c *cluster) aboutNode(r *report) (all []Warning) {
	add := func(kind WarningKind, message, hint string) { all = append(all, kind.About(r.ID, message, hint)) }
	if r.Cluster != c.current.Cluster {
		add(otherCluster, fmt.Sprintf("it belongs to cluster %q, not to %q", r.Cluster, c.current.Cluster), "Check --node and MTM_NODES.")
	}
	for _, w := range r.Problems {
		if w.Code != CodePaused && w.Code != CodeSlow && w.Code != CodeKeptOut { // said once, for the cluster
			w.Node = r.ID
			all = append(all, c.explainHang(w, r.Hang))
		}
	}
	switch {
	case r.stopped() || r.online() && !c.foreign(r.ID):
	case c.absence(r.ID) != nil: // it follows a donor meanwhile, but that is not what it waits for
	case r.Donor != 0:
		add(recovering, fmt.Sprintf("it is catching up from node %d, and serves no client until it is done", r.Donor), "")
	case c.foreign(r.ID) && r.Joining:
		add(recovering, "it has its copy, and is joining the cluster", "")
	case c.foreign(r.ID):
		add(KindDropped, "it is not one of the cluster's nodes", "If it was dropped, stop its mtmd.")
	case c.current.online():
		add(KindNotServing, "it does not serve: its status is "+r.Status, "")
	}
	if len(r.Doubts) > 0 {
		w := inDoubt.About(r.ID, fmt.Sprintf("transactions in doubt, which keep their locks: %d", max(r.InDoubt, len(r.Doubts))), "Bring back a majority of the nodes.")
		if slices.ContainsFunc(r.Doubts, func(d Doubt) bool { return d.Age >= doubtCritical }) {
			w.Severity = Critical
		}
		all = append(all, w)
	}
	return all
}

// aboutLinks reports links that are down although both of their nodes could work.
func (c *cluster) aboutLinks() (all []Warning) {
	able := func(s source) bool {
		if s.report == nil {
			return len(c.connectedTo(s.ID)) > 0 && !c.foreign(s.ID)
		}
		return s.report.Gen > 0 && !s.report.stopped() && !c.foreign(s.ID)
	}
	for i, a := range c.nodes {
		for _, b := range c.nodes[i+1:] {
			there, whyThere := a.lacksLink(b.ID)
			back, whyBack := b.lacksLink(a.ID)
			if !able(a) || !able(b) || !there && !back || strings.Contains(whyThere+whyBack, proto.TooOld) { // olderNode tells of that
				continue
			}
			w := linkDown.New(fmt.Sprintf("the link between nodes %d and %d is down", a.ID, b.ID), "Check the network and the firewalls between them. mtmctl crosscheck shows which direction fails.")
			why := cmp.Or(whyThere, whyBack)
			if isTLS(whyBack) {
				why = whyBack
			}
			if why != "" {
				w.Message += ": " + why
			}
			all = append(all, refusedCertificate(w, why))
		}
	}
	return all
}

func (s source) lacksLink(to int) (lacks bool, why string) {
	if s.report == nil || slices.Contains(s.report.Connected, to) {
		return false, ""
	}
	p, _ := s.report.peer(to)
	return true, p.Error
}

func (c *cluster) aboutReferee(ref *Referee) (all []Warning) {
	if ref == nil {
		return nil
	}
	const risk = "Until the referee answers, the loss of a node stops the cluster."
	if ref.Status == "failed" {
		return []Warning{refereeDown.New("the referee's disk has failed", "See the log of its mtmd.")}
	}
	if s := c.referee; s != nil && s.report == nil && len(ref.ReachedBy) == 0 {
		failure := s.err.Error()
		return []Warning{refereeDown.New(fmt.Sprintf("the referee at %s does not answer: %s", ref.Address, Cause(failure)), reachHint(failure)+" "+risk)}
	}
	for _, r := range c.reports() {
		// Only an online node asks the referee.
		if asks := r.online() || r.Status == string(mtm.StatusIsolated) && !r.stopped(); asks && r.Referee != nil && !r.Referee.Reachable {
			all = append(all, refereeDown.About(r.ID, fmt.Sprintf("the referee at %s does not answer", r.Referee.Address), "Check the network and the firewalls between them. "+risk))
		}
	}
	return all
}

func aboutPause(o Overview) []Warning {
	var paused []int
	for _, n := range o.Nodes {
		if n.Paused {
			paused = append(paused, n.ID)
		}
	}
	if len(paused) == 0 {
		return nil
	}
	return []Warning{KindPaused.New(fmt.Sprintf("elections are paused on %s: the loss of a member stops all writes", NodeList(paused)),
		"Run mtmctl resume when the work is done.")}
}

func aboutVersions(o Overview) []Warning {
	var versions []string
	for _, n := range o.Nodes {
		if n.Version != "" && !slices.Contains(versions, n.Version) {
			versions = append(versions, n.Version)
		}
	}
	if len(versions) < 2 {
		return nil
	}
	return []Warning{mixedVersions.New("the nodes run different versions of mtmd: "+strings.Join(versions, ", "), "")}
}

func seconds(s float64) string { return Span(time.Duration(s * float64(time.Second))) }
