package overview

import (
	"cmp"
	"fmt"
	"slices"

	"mtm/internal/mtm"
)

// hangCritical is the wait, in seconds, from which small commits that hang are critical.
const hangCritical = 60

// Slowness is the measurement by which a node counts as slow.
type Slowness struct {
	Node    int     `json:"node"`
	Symptom string  `json:"symptom"` // see mtm.Symptom
	Seconds float64 `json:"seconds"`
	Others  float64 `json:"others_seconds"` // what it was compared with
	Text    string  `json:"text"`           // the same in words, also for a symptom of a later release
}

// Message describes a member that is slow.
func (s Slowness) Message() string {
	if s.Symptom == mtm.SlowLogins.String() {
		return "it is being excluded: " + s.Text
	}
	return "it is " + s.word() + ", and delays all commits: " + s.Text
}

// word says what the node is.
func (s Slowness) word() string {
	if s.Symptom == mtm.SlowOutvoted.String() {
		return "outvoted"
	}
	return "slow"
}

// Reason is why a node is kept out.
type Reason string

// The reasons.
const (
	ReasonSlow   Reason = "slow"
	ReasonLosses Reason = "repeated_losses"
)

// Absence is an excluded node that may not return yet.
type Absence struct {
	Node    int       `json:"node"`
	Reason  Reason    `json:"reason,omitempty"` // empty: the node itself tells this, and does not know
	Seconds float64   `json:"seconds_left"`     // until it may return, if it is stable from now on
	Slow    *Slowness `json:"slow,omitempty"`   // when it was excluded
}

// Message says why the node is kept out, and for how long.
func (a Absence) Message() string {
	why := "slow, faulty or lost repeatedly" // the node itself is not told which
	if a.Slow != nil && a.Slow.Symptom == mtm.SlowLogins.String() {
		return fmt.Sprintf("it is kept out because it took no login; it may return %s after logins work", seconds(a.Seconds))
	} else if a.Slow != nil {
		why = a.Slow.word() + ": " + a.Slow.Text
	} else if a.Reason == ReasonLosses {
		why = "lost repeatedly"
	}
	return fmt.Sprintf("it is kept out because it was %s; it may return in %s, if it is stable from now on", why, seconds(a.Seconds))
}

// Hang is a wait of a node's commits that is too long.
type Hang struct {
	Seconds  float64 `json:"seconds"`
	WaitsFor []int   `json:"waits_for"`
	Step     string  `json:"step,omitempty"`  // in words
	Large    bool    `json:"large,omitempty"` // no small commit is known to wait
}

// Warning is what the node reports of it.
func (h Hang) Warning() Warning {
	w := commitsHang.New("", "See mtm.locks, and the disks and load of "+NodeList(h.WaitsFor)+".")
	subject := "commits hang: they have"
	if h.Large {
		subject, w.Hint = "a commit has", "DDL or a large transaction may need that long. "+w.Hint
	} else if h.Seconds >= hangCritical {
		w.Severity = Critical
	}
	if w.Message = fmt.Sprintf("%s waited %s for %s", subject, seconds(h.Seconds), NodeList(h.WaitsFor)); h.Step != "" {
		w.Message += " (" + h.Step + ")"
	}
	return w
}

// witnesses are the reports of the current generation. That of the node id comes last: the members know better.
func (c *cluster) witnesses(id int) []*report {
	var others, own []*report
	for _, r := range c.reports() {
		switch {
		case r.Gen < c.current.Gen || r.Cluster != c.current.Cluster:
		case r.ID == id:
			own = append(own, r)
		default:
			others = append(others, r)
		}
	}
	return append(others, own...)
}

// slowness is nil unless the node is a slow member.
func (c *cluster) slowness(id int) *Slowness {
	for _, r := range c.witnesses(id) {
		if at := slices.IndexFunc(r.Slow, func(s Slowness) bool { return s.Node == id }); at >= 0 {
			return &r.Slow[at]
		}
	}
	return nil
}

// absence is nil unless the node is kept out. It waits for the member that asks most.
func (c *cluster) absence(id int) (all *Absence) {
	for _, r := range c.witnesses(id) {
		for _, a := range r.KeptOut {
			if a.Node != id {
				continue
			}
			all = cmp.Or(all, &a)
			if all.Seconds = max(all.Seconds, a.Seconds); all.Slow == nil && a.Slow != nil && r.ID != id {
				all.Reason, all.Slow = a.Reason, a.Slow
			}
		}
	}
	return all
}

// aboutSlowNodes has one warning for each node that is slow or kept out, however many nodes tell of it.
func (c *cluster) aboutSlowNodes(o Overview) (all []Warning) {
	for _, n := range o.Nodes {
		if n.KeptOut != nil {
			all = append(all, KindKeptOut.About(n.ID, n.KeptOut.Message(), c.whatToCheck(n.ID, n.KeptOut.Slow)+" It returns by itself."))
		} else if n.Slow != nil {
			all = append(all, KindSlow.About(n.ID, n.Slow.Message(), c.whatToCheck(n.ID, n.Slow)+" "+whyNotExcluded(o)))
		}
	}
	return all
}

func whyNotExcluded(o Overview) string {
	switch members, configured := len(o.Generation.Members), len(o.Generation.Configured); {
	case slices.ContainsFunc(o.Nodes, func(n Node) bool { return n.Paused }):
		return "It is not excluded while elections are paused."
	case configured == 2 && o.Referee != nil:
		return "One of two nodes is excluded only with exclude_slow_nodes = always."
	case 2*(members-1) <= configured:
		return "It is not excluded, because the other members are no majority."
	}
	return "It is excluded when a healthy majority agrees, unless exclude_slow_nodes = never."
}

// Remark qualifies the node's status: "kept out", "slow", or empty.
func (n Node) Remark() string {
	switch {
	case n.KeptOut != nil:
		return "kept out"
	case n.Slow != nil:
		return "slow"
	}
	return ""
}
