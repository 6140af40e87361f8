package overview

import (
	"cmp"
	"slices"
	"time"
)

// EventKind says what an event is about.
type EventKind string

// The kinds of events.
const (
	EventMtmd        EventKind = "mtmd"       // started, stopped or failed
	EventStatus      EventKind = "status"     // of the node
	EventGeneration  EventKind = "generation" // a new one
	EventMembership  EventKind = "membership" // a node was added or dropped
	EventLink        EventKind = "link"       // to another node
	EventPostgres    EventKind = "postgres"   // down, or back
	EventReferee     EventKind = "referee"
	EventPause       EventKind = "pause"
	EventWarning     EventKind = "warning" // one began or ended
	EventIncident    EventKind = "incident"
	EventRepair      EventKind = "repair"
	EventDrain       EventKind = "drain"
	EventForceQuorum EventKind = "force_quorum"
	EventReinit      EventKind = "reinit"
)

// EventKinds lists the kinds of this release.
func EventKinds() []EventKind {
	return []EventKind{
		EventMtmd, EventStatus, EventGeneration, EventMembership, EventLink, EventPostgres, EventReferee, EventPause, EventWarning,
		EventIncident, EventRepair, EventDrain, EventForceQuorum, EventReinit,
	}
}

// Event is an entry of a node's history. Nodes store it in this JSON form.
type Event struct {
	Node       int         `json:"node"` // that recorded it
	Seq        uint64      `json:"seq"`  // rises on that node
	Time       time.Time   `json:"time"` // by that node's clock
	Kind       EventKind   `json:"kind"`
	Severity   Severity    `json:"severity"`
	Message    string      `json:"message"`
	Generation *Generation `json:"generation,omitempty"` // of kind EventGeneration
}

// SortEvents orders the events of several nodes by time, the oldest first.
func SortEvents(events []Event) {
	slices.SortFunc(events, func(a, b Event) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Seq, b.Seq))
	})
}

// AddEvents sets Events and Generations from the events of any nodes, each to at most limit entries.
func (o *Overview) AddEvents(events []Event, limit int) {
	events = slices.Clone(events)
	SortEvents(events)
	var starts []GenerationStart
	seen := map[uint64]bool{}
	for _, e := range events {
		if g := e.Generation; g != nil && !seen[g.Num] {
			seen[g.Num] = true
			starts = append(starts, GenerationStart{Generation: *g, Time: e.Time})
		}
	}
	slices.SortFunc(starts, func(a, b GenerationStart) int { return cmp.Compare(b.Num, a.Num) })
	slices.Reverse(events)
	o.Events, o.Generations = events[:min(limit, len(events))], starts[:min(limit, len(starts))]
}
