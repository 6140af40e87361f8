package engine

import (
	"fmt"
	"log/slog"
	"time"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/events"
	"mtm/internal/mtm"
)

// slowLingers is how long the event log still treats a member as slow after the status last listed it as slow. A generation switch clears that list,
// which must not be logged as a recovery.
const slowLingers = 2 * time.Second

// slowHistory logs an event when a node becomes slow, is excluded and may not rejoin yet, or recovers. Only the event loop uses it: the loop sees
// every status, and a member may be slow for just a moment before it is excluded.
type slowHistory struct {
	log   *slog.Logger
	slow  mtm.NodeSet // slow are the members that were last logged as slow.
	out   mtm.NodeSet // out are the nodes that were last logged as excluded.
	last  [mtm.MaxNodes + 1]mtm.Slowness
	until [mtm.MaxNodes + 1]time.Time
}

// note logs the changes in status s. If this node is excluded, note also adds its last known slowness to s.Absent, because the members do not
// tell a node why they keep it out.
func (h *slowHistory) note(now time.Time, s coordinator.Status) {
	gen := s.Generation
	h.slow, h.out = h.slow.Intersect(gen.Configured), h.out.Intersect(gen.Configured)
	for _, id := range h.out.Intersect(gen.Members).IDs() {
		h.end(id, "it is a member again")
	}
	for _, m := range s.Slow {
		if !h.slow.Has(m.Node) {
			h.warn(m.Node, SlownessOf(m).Message())
		}
		h.slow, h.last[m.Node], h.until[m.Node] = h.slow.With(m.Node), m, now.Add(slowLingers)
	}
	for i := range s.Absent {
		a := &s.Absent[i]
		if a.Node == s.ID && h.slow.Union(h.out).Has(s.ID) {
			a.Slow = h.last[s.ID]
		}
		if !h.out.Has(a.Node) {
			h.exclude(a.Node, AbsenceOf(*a, s.ID).Message())
		}
	}
	for _, id := range h.slow.IDs() {
		if !gen.Members.Has(id) {
			h.exclude(id, "it was excluded while it was slow: "+h.last[id].String())
		} else if now.After(h.until[id]) {
			h.end(id, "it is no longer slow")
		}
	}
}

func (h *slowHistory) warn(id mtm.NodeID, text string) {
	h.log.Warn(fmt.Sprintf("node %d: %s", id, text), events.Key, overview.EventWarning)
}

func (h *slowHistory) exclude(id mtm.NodeID, text string) {
	h.slow, h.out = h.slow.Without(id), h.out.With(id)
	h.warn(id, text)
}

func (h *slowHistory) end(id mtm.NodeID, text string) {
	h.slow, h.out, h.last[id] = h.slow.Without(id), h.out.Without(id), mtm.Slowness{}
	h.log.Info(fmt.Sprintf("node %d: %s", id, text), events.Key, overview.EventWarning)
}

// SlownessOf converts a slow node's measurement to the form that operators see.
func SlownessOf(s mtm.Slowness) overview.Slowness {
	return overview.Slowness{
		Node: int(s.Node), Symptom: s.Symptom.String(), Seconds: float64(s.Millis) / 1000, Others: float64(s.Others) / 1000, Text: s.String(),
	}
}

// AbsenceOf converts a, which says for how long a slow or repeatedly failing node may not rejoin, to the form that operators see. self is the node
// that reports it.
func AbsenceOf(a mtm.Absence, self mtm.NodeID) overview.Absence {
	told := overview.Absence{Node: int(a.Node), Seconds: float64((a.Millis + 999) / 1000)}
	if a.Slow.Node != 0 {
		told.Reason, told.Slow = overview.ReasonSlow, new(SlownessOf(a.Slow))
	} else if a.Node != self {
		told.Reason = overview.ReasonLosses
	}
	return told
}

// KeptOut returns a message that says why, and for how long, the members do not let this node rejoin. It is empty if they do not keep it out.
func KeptOut(s coordinator.Status) string {
	for _, a := range s.Absent {
		if a.Node == s.ID {
			return AbsenceOf(a, s.ID).Message()
		}
	}
	return ""
}
