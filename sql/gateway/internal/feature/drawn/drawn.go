// Package drawn makes a committing transaction report to the other nodes how far it has advanced sequences (package schema, drawn.sql). It also
// keeps the leader within its range of transaction IDs.
package drawn

import (
	"strconv"
	"sync/atomic"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
)

// Writer says whether this node is the elected leader, and which transaction IDs its transactions may commit with.
type Writer struct {
	Leads    bool   // this node is the leader
	XIDLimit uint64 // the node's transactions may commit only with IDs below this; 0 means no limit
}

// standing says whether a committing session was routed to the current leader, to a former leader, or not at all. It is an argument of mtm.drawn, the
// SQL function that reports how far the transaction has advanced sequences.
type standing string

const (
	leader standing = "leader"
	former standing = "former"
	other  standing = "other"
)

var (
	positions = plan.Declare("drawn", plan.Qualify(`SELECT pg_catalog.pg_logical_emit_message(true, '`+mtm.DrawnPrefix+`', `+
		`pg_catalog.convert_to($token::pg_catalog.text || ' ' || d, 'UTF8')) FROM `)+plan.Drawn(2, "$5::pg_catalog.text", "$6::pg_catalog.bool")+" WHERE d IS NOT NULL")
	checkXID = plan.Declare("check_xid", "SELECT mtm.check_xid($1::pg_catalog.xid8)")
)

// Feature adds the steps by which a session's commits report sequence positions and check the leader's limit on transaction IDs. It also lifts
// this node's sequence bounds for setval().
type Feature struct {
	plan.Passive
	Routed bool // the session has mtm.route = leader, so it runs on the node that was the elected leader at its login

	writer atomic.Pointer[Writer]
	// lifts is set if a setval() has failed, since the session's last commit, on the narrower bounds that mtm gives a sequence on this node. The
	// retry then runs with the bounds that the user defined.
	lifts atomic.Bool
}

// Note records whether the node is the leader, for the session's next commit. It is called once the transaction has been admitted to commit, because
// a change of leader waits for admitted commits.
func (f *Feature) Note(w Writer) { f.writer.Store(&w) }

// Closing implements plan.Feature.
func (f *Feature) Closing(c *plan.Closing) {
	f.lifts.Store(false)
	w := f.writer.Load()
	// Sequence positions are not reported if the leader's state is unknown, or if schema mtm is an older version that is not upgraded yet.
	if w == nil || c.Check != catalog.CheckSuspect {
		return
	}
	if r := c.Reach; r.Traits&graph.Defers != 0 || !r.Listed && c.State.Node.Catalog.Any(graph.Defers) {
		c.Before = append(c.Before, plan.Immediate, plan.FireDeferred) // deferred triggers may call nextval(), so they run first
	}
	is := other
	// Only a session that was routed to the leader counts as the leader's. Any other may have used a sequence before its node became the leader.
	if f.Routed && w.Leads {
		is = leader
	} else if f.Routed {
		is = former
	}
	if !c.State.DrawsNothing(c.Reach) {
		params := append([]string{c.Reach.Condition(true)}, c.State.Draws(c.Reach)...)
		c.Before = append(c.State.NoteSequences(c.Before), positions.With(append(params, string(is), strconv.FormatBool(!c.TwoPhase))...))
	}
	if w.XIDLimit != 0 && is != other {
		c.Before = append(c.Before, checkXID.With(strconv.FormatUint(w.XIDLimit, 10)))
	}
}
