package graph

import (
	"slices"
	"strings"

	"mtm/sql/statement"
)

// Session is a set of ways in which code may use its session's state. A rollback restores none of that state, except lock_timeout. The uses
// from UsesForeign on leave work for the COMMIT, or bear on how it must run.
type Session uint16

// The uses of a session's state.
const (
	ReadsValue      Session = 1 << iota // currval() or lastval(), of a value that an earlier statement may have left
	SetsValue                           // setval()
	Seeds                               // setseed()
	Random                              // a function that advances the generator that setseed() sets
	OpensDescriptor                     // of a large object
	MovesDescriptor                     // reads, writes, seeks or closes through such a descriptor
	TriesLock                           // asks for an advisory lock without waiting
	EndsWaits                           // sets lock_timeout, or handles a cancellation
	UsesForeign                         // reads or writes a foreign table
	Truncates                           // runs TRUNCATE, perhaps of a foreign table
	Notifies                            // NOTIFY or pg_notify()
	EmptiesAtCommit                     // creates a table with ON COMMIT DELETE ROWS
	SetsOrigin                          // pg_replication_origin_xact_setup()
	MovesCursor                         // a function that may run FETCH, MOVE or CLOSE
)

// sessionUses has the name prefixes of the built-in functions with such a use.
var sessionUses = map[string]Session{
	"setval": SetsValue, "setseed": Seeds, "random": Random, "array_sample": Random, "array_shuffle": Random, "pg_try_advisory_": TriesLock,
	"lo_open": OpensDescriptor, "loread": MovesDescriptor, "lowrite": MovesDescriptor, "lo_lseek": MovesDescriptor, "lo_close": MovesDescriptor,
	"pg_notify": Notifies, "pg_replication_origin_xact_setup": SetsOrigin,
}

func builtinUses(name string) (uses Session) {
	for prefix, use := range sessionUses {
		if strings.HasPrefix(name, prefix) {
			uses |= use
		}
	}
	return uses
}

// Own returns the effects of code itself, without those of what it names.
func Own(code *statement.Code) Facts {
	facts := Facts{Direct: code.Effects, Commands: code.Commands}
	if code.Has(statement.Seeds) {
		facts.Session |= Seeds
	}
	if code.Has(statement.Truncates) {
		facts.Session |= Truncates
	}
	if code.Has(statement.RunsNotify) {
		facts.Session |= Notifies
	}
	if code.Has(statement.EmptiesAtCommit) {
		facts.Session |= EmptiesAtCommit
	}
	if len(code.Values) > 0 {
		facts.Session |= ReadsValue
	}
	if code.Has(statement.SetsLockTimeout) || code.Commands&statement.SetsUnnamed != 0 ||
		code.Effects&statement.Undoes != 0 && Mentions(code, "query_canceled", "operator_intervention") {
		facts.Session |= EndsWaits
	}
	return facts
}

// MayCarry reports whether value may be one that an earlier run has drawn from one of the sequences.
func (g *Graph) MayCarry(value statement.Value, sequences []uint32) bool {
	var meant []uint32 // or none if they are not known
	if value.Of == statement.OfTable {
		for _, n := range g.From(Node{Kind: Use, Name: value.Name}) {
			meant = append(meant, g.defaultsOf(n.OID)...)
		}
	} else if value.Of == statement.OfSequence && value.Name != statement.AnyName {
		meant = g.Walk(Node{Kind: Use, Name: value.Name}).Sequences
	}
	for _, insert := range value.After {
		drawn := g.drawnBy(insert)
		if len(drawn) > 0 && (value.Of == statement.OfLastDraw || len(meant) > 0 && !slices.ContainsFunc(meant, func(oid uint32) bool { return !slices.Contains(drawn, oid) })) {
			return false
		}
	}
	return slices.ContainsFunc(sequences, func(oid uint32) bool { return len(meant) == 0 || slices.Contains(meant, oid) })
}

// drawnBy returns the sequences from which an INSERT certainly draws, for each table that it may mean.
func (g *Graph) drawnBy(insert statement.Insert) (sequences []uint32) {
	for _, table := range g.From(Node{Kind: Use, Name: insert.Table}) {
		o := g.Object(table.OID)
		if o == nil || len(o.Serials) == 0 || slices.ContainsFunc(o.Serials, func(column string) bool { return slices.Contains(insert.Columns, column) }) {
			return nil
		}
		sequences = append(sequences, g.defaultsOf(table.OID)...)
	}
	return sequences
}

// defaultsOf returns the sequences that the defaults of a table name.
func (g *Graph) defaultsOf(table uint32) (sequences []uint32) {
	for _, n := range g.From(Node{Kind: Fill, OID: table}) {
		if n.Kind == Use && g.Traits(n.OID)&Sequence != 0 {
			sequences = append(sequences, n.OID)
		}
	}
	return sequences
}
