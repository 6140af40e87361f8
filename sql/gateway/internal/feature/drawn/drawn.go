// Package drawn has a transaction tell the other nodes how far it has drawn from sequences (package schema, drawn.sql), and keeps the
// leader within its range of transaction IDs.
package drawn

import (
	"strconv"
	"sync/atomic"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
)

// Writer is what the node knows of the cluster's choice of writers.
type Writer struct {
	Leads    bool   // it is the leader
	XIDLimit uint64 // its transactions may commit with IDs below this; 0: with any
}

// standing is the argument of mtm.drawn.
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

// Feature is that.
type Feature struct {
	plan.Passive
	Routed bool // the session has mtm.route = leader

	writer atomic.Pointer[Writer]
	lifts  atomic.Bool // a setval() has met this node's own bounds since the session's last commit
}

// Note is called when the session has its permit, which a change of the leader waits for.
func (f *Feature) Note(w Writer) { f.writer.Store(&w) }

// Closing implements plan.Feature.
func (f *Feature) Closing(c *plan.Closing) {
	f.lifts.Store(false)
	w := f.writer.Load()
	if w == nil || c.Check != catalog.CheckSuspect { // the schema is not upgraded yet
		return
	}
	if r := c.Reach; r.Traits&graph.Defers != 0 || !r.Listed && c.State.Node.Catalog.Any(graph.Defers) {
		c.Before = append(c.Before, plan.Immediate, plan.FireDeferred) // deferred triggers draw now
	}
	is := other
	if f.Routed && w.Leads { // any other session may have drawn before its node became the leader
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
