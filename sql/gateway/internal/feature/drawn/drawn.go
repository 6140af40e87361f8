// Package drawn keeps sequence values and transaction IDs from going back when clients move to another node. A committing transaction reports to the
// other nodes how far it has advanced sequences (package schema, drawn.sql). The elected leader may commit only with transaction IDs below a limit,
// past which the other nodes advance their own IDs.
package drawn

import (
	"slices"
	"strconv"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
)

// standing says whether a committing session was routed to the current leader (the node elected to run sessions with mtm.route = leader), to a former
// one, or not at all. The SQL function mtm.drawn needs it, because only the leader's sessions may commit values of a dense sequence, one whose values
// are not divided among the nodes.
type standing string

const (
	leader standing = "leader"
	former standing = "former"
	other  standing = "other"
)

// tellSQL writes the positions as a logical message, if there are any.
var tellSQL = `pg_catalog.pg_logical_emit_message(true, '` + mtm.DrawnPrefix + plan.Qualify(`', pg_catalog.convert_to($token::pg_catalog.text || ' ' || `) +
	plan.Drawn(2, "$8::pg_catalog.text", "$9::pg_catalog.bool") + `, ` + plan.TextEncoding + `))`

var (
	positions = plan.Declare("drawn", "SELECT "+tellSQL)
	emitDrawn = plan.Declare("emit_drawn", plan.EmitSQL(10, tellSQL))
	checkXID  = plan.Declare("check_xid", "SELECT mtm.check_xid($1::pg_catalog.xid8)")
)

// Feature keeps sequence values and transaction IDs from going back when clients move to another node. It adds SQL to each commit that reports
// sequence positions to the other nodes, and checks the elected leader's limit on IDs. Around setval(), it also restores the MINVALUE and MAXVALUE
// that mtm has narrowed to keep the nodes' values apart.
type Feature struct {
	plan.Passive
	// Routed is set if the session has mtm.route = leader, and so runs on the node that was the elected leader at its login. Only such sessions may
	// use sequences whose values are not divided among the nodes.
	Routed bool
	Heads  api.Heads
	// Catalog returns the cached catalog, which it refreshes if need be.
	Catalog func() *catalog.Snapshot
	Previous

	heads headUse

	writer atomic.Pointer[api.Writer]
	// lifts is set if a setval() has failed, since the session's last commit, because mtm narrows the sequence's MINVALUE and MAXVALUE on each node
	// to keep the nodes' values apart. When the client retries, the gateway restores the user's bounds around the statement.
	lifts atomic.Bool
}

// Note records whether the node is the elected leader, which alone may commit values of sequences that are not divided among the nodes. It is called
// once the node has let the commit begin, because a change of leader waits for such commits.
func (f *Feature) Note(w api.Writer) { f.writer.Store(&w) }

// Closing implements plan.Feature.
func (f *Feature) Closing(c *plan.Closing) {
	f.lifts.Store(false)
	w := f.writer.Load()
	if c.Outdated {
		return
	}
	if r := c.Reach; r.Traits&graph.Defers != 0 || !r.Listed && c.State.Node.Catalog.Any(graph.Defers) {
		c.Before = append(c.Before, plan.Immediate, plan.FireDeferred) // deferred triggers may call nextval(), so they run first
	}
	is := other
	// Some sequences may be used only on the elected leader, and only a session that was routed there (mtm.route = leader) may commit their values.
	// Any other may have called nextval() before its node became the leader, and so got a value that the former leader used too.
	if f.Routed && w.Leads {
		is = leader
	} else if f.Routed {
		is = former
	}
	if !c.State.DrawsNothing(c.Reach) {
		if is == leader && c.Reach.Traits&graph.Head != 0 { // in the catalog, the owner of a head looks like a dense sequence
			c.Reach.Traits |= graph.Irregular
		}
		params := slices.Concat([]string{c.Reach.Condition(true)}, c.State.Draws(c.Reach), []string{string(is), strconv.FormatBool(!c.TwoPhase)})
		if c.Before = c.State.NoteSequences(c.Before); c.State.OnlyDraws(c.Reach) && !c.Checks {
			c.Emit = emitDrawn.With(params...)
		} else {
			c.Before = append(c.Before, positions.With(params...))
		}
	}
	if w.XIDLimit != 0 && is != other {
		c.Before = append(c.Before, checkXID.With(strconv.FormatUint(w.XIDLimit, 10)))
	}
}
