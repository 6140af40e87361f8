package graph

import (
	"slices"
	"strings"

	"mtm/sql/internal/command"
	"mtm/sql/statement"
)

// Session is a set of ways in which code may use its session's state. A rollback restores none of that state, except lock_timeout.
type Session uint8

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
)

// sessionUses has the name prefixes of the built-in functions with such a use.
var sessionUses = map[string]Session{
	"setval": SetsValue, "setseed": Seeds, "random": Random, "array_sample": Random, "array_shuffle": Random, "pg_try_advisory_": TriesLock,
	"lo_open": OpensDescriptor, "loread": MovesDescriptor, "lowrite": MovesDescriptor, "lo_lseek": MovesDescriptor, "lo_close": MovesDescriptor,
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
	if code.Notes.Flags&command.Seeds != 0 {
		facts.Session |= Seeds
	}
	if len(code.Notes.Values) > 0 {
		facts.Session |= ReadsValue
	}
	if code.Notes.Flags&command.SetsLockTimeout != 0 || code.Commands&statement.SetsUnnamed != 0 ||
		code.Effects&statement.Undoes != 0 && Mentions(code, "query_canceled", "operator_intervention") {
		facts.Session |= EndsWaits
	}
	return facts
}

// MayCarry reports whether value may be one that an earlier run has drawn from one of the sequences.
func (g *Graph) MayCarry(value command.Value, sequences []uint32) bool {
	var meant []uint32 // or none if they are not known
	if value.Of == command.OfTable {
		for _, n := range g.From(Node{Kind: Use, Name: value.Name}) {
			meant = append(meant, g.defaultsOf(n.OID)...)
		}
	} else if value.Of == command.OfSequence && value.Name != statement.AnyName {
		meant = g.Walk(Node{Kind: Use, Name: value.Name}).Sequences
	}
	for _, insert := range value.After {
		drawn := g.drawnBy(insert)
		if len(drawn) > 0 && (value.Of == command.OfLastDraw || len(meant) > 0 && !slices.ContainsFunc(meant, func(oid uint32) bool { return !slices.Contains(drawn, oid) })) {
			return false
		}
	}
	return slices.ContainsFunc(sequences, func(oid uint32) bool { return len(meant) == 0 || slices.Contains(meant, oid) })
}

// drawnBy returns the sequences from which an INSERT certainly draws, for each table that it may mean.
func (g *Graph) drawnBy(insert command.Insert) (sequences []uint32) {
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

// LikelyDraws returns the sequences that code names in a call of nextval(), or that are in the defaults of a table into which it inserts. It
// leaves out names that several relations have.
func (g *Graph) LikelyDraws(code *statement.Code) (sequences []uint32) {
	if len(code.Written) > 0 && Mentions(code, "insert", "copy") {
		for _, name := range code.Written {
			if tables := g.From(Node{Kind: Use, Name: name}); len(tables) == 1 {
				sequences = append(sequences, g.defaultsOf(tables[0].OID)...)
			}
		}
	}
	if slices.Contains(code.Calls, "nextval") {
		for _, name := range code.Names {
			if named := g.From(Node{Kind: Use, Name: name}); len(named) == 1 && g.Traits(named[0].OID)&Sequence != 0 {
				sequences = append(sequences, named[0].OID)
			}
		}
	}
	return sequences
}
