// Package drawn has a transaction tell the other nodes how far it has drawn from sequences (package schema, drawn.sql), and keeps the
// leader within its range of transaction IDs.
package drawn

import (
	"strconv"
	"sync/atomic"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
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
	// positions calls nothing unless the session has lately read a sequence's page, or may have cached values. See mtm.used_sequences.
	// The condition on seqrelid admits any kind of scan, which costs each commit less than plan.Pinned would.
	positions = plan.Declare("drawn", plan.Qualify(`SELECT pg_catalog.pg_logical_emit_message(true, '`+mtm.DrawnPrefix+`', `+
		`pg_catalog.convert_to($token::pg_catalog.text || ' ' || d, 'UTF8')) FROM mtm.drawn($1::pg_catalog.text, $2::pg_catalog.bool) d WHERE d IS NOT NULL `+
		`AND (SELECT pg_catalog.count(*) = 500 OR pg_catalog.current_setting('mtm.old_snapshot', true) = 'true' `+
		`OR pg_catalog.bool_or(seqcache <> 1 OR pg_catalog.pg_stat_get_xact_blocks_fetched(seqrelid) <> 0 `+
		`OR pg_catalog.current_setting('track_counts') <> 'on') FROM (SELECT seqrelid, seqcache FROM pg_catalog.pg_sequence `+
		`WHERE seqrelid OPERATOR(pg_catalog.>) 0::pg_catalog.oid LIMIT 500) s)`))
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
	if c.State.Node.Catalog.Defers {
		c.Before = append(c.Before, plan.Immediate) // deferred triggers draw now
	}
	is := other
	if f.Routed && w.Leads { // any other session may have drawn before its node became the leader
		is = leader
	} else if f.Routed {
		is = former
	}
	if c.Before = append(c.State.NoteSequences(c.Before), positions.With(string(is), strconv.FormatBool(!c.TwoPhase))); w.XIDLimit != 0 && is != other {
		c.Before = append(c.Before, checkXID.With(strconv.FormatUint(w.XIDLimit, 10)))
	}
}
