package reporting

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/daemon/metrics"
	"mtm/daemon/store"
)

var (
	nodeSlow = metrics.DeclareGauge("mtm_node_slow_seconds",
		"The measured delay of the labelled node, if it is [slow](failing-nodes.md#slow-nodes) or is kept out for having been slow; otherwise "+
			"0. The symptom names the slow operation.", "node", "symptom").Sampled()
	nodeOut = metrics.DeclareGauge("mtm_node_kept_out_seconds",
		"How much longer the labelled node must be stable before it may rejoin; 0 unless it is [kept out](glossary.md#kept-out).", "node").Sampled()
	commitHang = metrics.DeclareGauge("mtm_commit_hang_seconds",
		"How long this node's commits have been waiting for the labelled node, once that is [long enough for a "+
			"warning](troubleshooting.md#slow-commits); otherwise 0.", "node").Sampled()
)

var kindSlowTurns = overview.Declare(overview.Declaration{
	Section: overview.OfCommits, Code: "slow_turns", Page: "locks.md#writers-take-turns",
	Meaning: "In the last 10 s, a write has waited for 2 s or more for its node's turn, while other nodes wrote. Their links are slow, or their transactions long.",
	Remedy:  "Look for the holders in `mtm.locks`. Over slow links, use one writer, or set `mtm.turns = off` for programs that retry.",
})

// addPace adds to d the nodes that are slow or kept out, the commits that hang, and turns that come slowly.
func (rep *Reporter) addPace(d *overview.Details, s coordinator.Status) {
	for _, m := range s.Slow {
		slow := engine.SlownessOf(m)
		if d.Slow = append(d.Slow, slow); m.Node == s.ID {
			d.Problems = append(d.Problems, overview.KindSlow.New(slow.Message(), ""))
		}
	}
	if s.Overloaded.Node != 0 {
		d.Problems = append(d.Problems, kindOverloaded.New("its clients keep it so busy that it is slow: "+s.Overloaded.String(),
			"It stays a member, since the load would only follow to the next node. Lower the load, spread it, or add processors."))
	}
	for _, a := range s.Absent {
		d.KeptOut = append(d.KeptOut, engine.AbsenceOf(a, s.ID))
	}
	if h := rep.cfg.Core.Hang(s); h.Waited > 0 {
		d.Hang = &overview.Hang{Seconds: h.Waited.Seconds(), WaitsFor: store.Numbers(h.For), Step: h.Step, Large: h.Large}
		d.Problems = append(d.Problems, d.Hang.Warning())
	}
	if delay := rep.cfg.Core.TurnDelay(); delay.Waited > 0 {
		d.Problems = append(d.Problems, kindSlowTurns.New(
			fmt.Sprintf("a write has waited %.0f s for the turn, while node %d wrote", delay.Waited.Seconds(), delay.Writer),
			"mtm.locks shows who has the turn. Over slow links, use one writer, or set mtm.turns = off for programs that retry."))
	}
}

// hangLingers makes one event of hangs with less time between them.
const hangLingers = 10 * time.Second

// lingeringHang is the last warning about commits that hang.
type lingeringHang struct {
	last  overview.Warning
	until time.Time
}

// keep adds it to problems that have none, for hangLingers.
func (h *lingeringHang) keep(now time.Time, problems []overview.Warning) []overview.Warning {
	if at := slices.IndexFunc(problems, func(w overview.Warning) bool { return w.Code == overview.CodeCommitsHang }); at >= 0 {
		h.last, h.until = problems[at], now.Add(hangLingers)
	} else if now.Before(h.until) {
		return append(problems, h.last)
	}
	return problems
}

// paceGauges exports what r says of the node id.
func paceGauges(r Report, id int, gauge sampleFunc) {
	var slow overview.Slowness
	var left, waited float64
	if at := slices.IndexFunc(r.Slow, func(s overview.Slowness) bool { return s.Node == id }); at >= 0 {
		slow = r.Slow[at]
	}
	if at := slices.IndexFunc(r.KeptOut, func(a overview.Absence) bool { return a.Node == id }); at >= 0 {
		if left = r.KeptOut[at].Seconds; r.KeptOut[at].Slow != nil {
			slow = *r.KeptOut[at].Slow
		}
	}
	if r.Hang != nil && slices.Contains(r.Hang.WaitsFor, id) {
		waited = r.Hang.Seconds
	}
	node := strconv.Itoa(id)
	gauge(nodeSlow, slow.Seconds, node, slow.Symptom)
	gauge(nodeOut, left, node)
	gauge(commitHang, waited, node)
}
