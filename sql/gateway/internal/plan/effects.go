package plan

import (
	"slices"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// PostgreSQL does not tell beforehand that a function has sent a notification or used a foreign server, and a PREPARE TRANSACTION that it
// refuses ends the transaction. So the gateway goes by what the transaction's code may have done.

// maxCalls bounds the names of each sort that are remembered for a transaction, and for a session's prepared statements. Code with more is Obscure.
const maxCalls = 5000

// TakesLock is the effects of taking an advisory lock.
const TakesLock = statement.SessionLock | statement.TransactionLock

// asked are the effects about which PostgreSQL is asked at the commit of Obscure code.
const asked = statement.LocksTable | statement.TransactionLock | statement.WritesLarge | statement.Draws

// remember adds code to kept.
func remember(kept *statement.Code, code statement.Code) {
	kept.Effects, kept.Commands = kept.Effects|code.Effects, kept.Commands|code.Commands
	add := func(to *[]string, names []string) {
		for _, name := range names {
			if at, found := slices.BinarySearch(*to, name); !found && len(*to) < maxCalls {
				*to = slices.Insert(*to, at, name)
			} else if !found {
				kept.Effects |= statement.Obscure
			}
		}
	}
	add(&kept.Calls, code.Calls)
	add(&kept.Targets, code.Names)
	add(&kept.Targets, code.Targets)
	add(&kept.Written, code.Written)
	add(&kept.Fields, code.Fields)
	add(&kept.Settings, code.Settings)
	add(&kept.Changed, code.Changed)
	add(&kept.Queried, code.Queried)
	add(&kept.Scanned, code.Scanned)
}

// keptCode is code that the catalog's Snapshot lacks, with what that last said of it.
type keptCode struct {
	code  statement.Code
	any   bool
	by    *catalog.Snapshot // nil: facts is stale
	facts graph.Facts
}

func (k *keptCode) add(code statement.Code) {
	remember(&k.code, code)
	k.any, k.by = true, nil
}

func (k *keptCode) of(known *catalog.Snapshot) graph.Facts {
	if k.any && k.by != known {
		k.by, k.facts = known, known.Of(k.code)
	}
	return k.facts
}

// Prepares records code that EXECUTE may run.
func (s *State) Prepares(code statement.Code) { s.prepared.add(code) }

// NeedsCatalog reports whether Node.Catalog must be current before st is planned. For plain DDL it need not, or a series of DDL
// statements would read the catalog after each.
func (s *State) NeedsCatalog(st Statement) bool {
	return st.Kind == statement.Read || st.OnLogin != "" || runsCode(st.Statement) || s.mayRunDefined(st.Statement)
}

func runsCode(st *statement.Statement) bool {
	switch c := &st.Body; {
	case !st.ReadsOrWrites():
		return false
	case st.Timing == statement.Stored: // ALTER TABLE may compute a value for each row
		computes := func(word string) bool { return word == "default" || word == "using" }
		return st.Verb == "alter" && len(c.Calls) > 0 && (slices.ContainsFunc(c.Targets, computes) || slices.ContainsFunc(c.Calls, computes))
	default:
		return st.Kind != statement.DDL || len(c.Calls)+len(c.Targets) > 0
	}
}

// mayRunDefined reports whether st may run what its own transaction has defined.
func (s *State) mayRunDefined(st *statement.Statement) bool {
	return st.ReadsOrWrites() && st.Verb == "" && s.Block.defined.any
}

// lasting are the effects that outlast a rollback, or a PREPARE TRANSACTION.
const lasting = statement.Lingers | statement.Sets | statement.Obscure

// factsOf is what running st may do, by the committed catalog and the session's own objects.
func (s *State) factsOf(st *statement.Statement) graph.Facts {
	known := s.Node.Catalog
	switch {
	case st == LargeCall.Statement:
		return graph.Facts{}
	case st.Kind == statement.Unknown && (st.Timing != statement.Prepared || !s.prepared.any): // else a Bind of what PREPARE has made
		return graph.Facts{Direct: statement.Obscure}
	case st.Has(statement.OwnSchema), st.Timing == statement.Stored && runsCode(st):
		return graph.Facts{Fired: known.Of(st.Body).All() & lasting}
	case st.Timing == statement.Stored:
		return graph.Facts{}
	case !runsCode(st):
		return graph.Facts{Direct: st.Body.Effects}
	}
	facts := known.Of(st.Body)
	if facts.Fired |= s.private.stored.of(known).All() & (lasting | statement.Draws); st.Timing == statement.Prepared {
		return facts.And(s.prepared.of(known))
	}
	return facts
}

// Facts is all that st may do, also through what its transaction has defined.
func (s *State) Facts(st *statement.Statement) graph.Facts {
	if s.mayRunDefined(st) {
		return s.factsOf(st).And(s.Block.defined.of(s.Node.Catalog))
	}
	return s.factsOf(st)
}

// MayDo is the part of Facts that takes no trigger.
func (s *State) MayDo(st *statement.Statement) statement.Effects { return s.Facts(st).Direct }

func (s *State) noteEffects(st Statement) {
	b, known, facts := &s.Block, s.Node.Catalog, s.Facts(st.Statement)
	if b.judgedBy == nil && st.ReadsOrWrites() {
		b.judgedBy = known
	}
	if facts.All()&statement.Sets != 0 {
		s.noteSetters(st)
	}
	if st.Kind == statement.Session || facts.All()&(statement.Sets|statement.Obscure) != 0 {
		s.SetCount, b.tags = s.SetCount+1, b.tags|tagSet
	}
	s.noteFacts(facts)
	s.noteReach(st, facts)
	s.noteUnnamed(s.ofTypes(st).All())
	if st.Timing == statement.Stored {
		if st.Kind != statement.Session { // PREPARE: Read has remembered its code
			b.defined.add(st.Body)
		}
		return
	}
	for _, name := range st.Body.Calls {
		if known.Has(name) && len(b.called) < maxCalls && !slices.Contains(b.called, name) {
			b.called = append(b.called, name)
		}
	}
}

// noteSetters records the settings that st may change.
func (s *State) noteSetters(st Statement) {
	known := s.Node.Catalog
	if s.noteSettings(known.Settings(st.Body)...); st.Kind == statement.Session {
		return
	}
	s.noteSettings(known.Settings(s.Block.defined.code)...)
	if s.noteSettings(known.Settings(s.private.stored.code)...); st.Timing == statement.Prepared {
		s.noteSettings(known.Settings(s.prepared.code)...)
	}
}

func (s *State) noteFacts(facts graph.Facts) {
	b := &s.Block
	b.Effects, b.fired = b.Effects|facts.Direct|facts.Fired&asked, b.fired|facts.Fired
	if b.Commands |= facts.Commands; facts.May(statement.Obscure) {
		b.Effects |= asked
		s.noteSettings(statement.AnyName)
	}
	s.Lingered = s.Lingered || facts.May(statement.Lingers)
	s.Temporary = s.Temporary || facts.Direct&statement.MakesTemporary != 0
	s.SessionLocks = s.SessionLocks || facts.All()&statement.SessionLock != 0
	if facts.Direct&statement.Emits != 0 {
		b.tags |= tagWrote | tagForgot // so that it is prepared, whatever its locks say
	}
}

// noteUnnamed records the effects of code that no statement names: event triggers, and the types of parameters.
func (s *State) noteUnnamed(effects statement.Effects) {
	if s.noteFacts(graph.Facts{Fired: effects}); effects&statement.Sets != 0 {
		s.noteSettings(statement.AnyName)
	}
}

// ofTypes is what reading the parameters of st may do.
func (s *State) ofTypes(st Statement) (facts graph.Facts) {
	for _, oid := range st.Types {
		facts = facts.And(s.Node.Catalog.At(graph.Node{Kind: graph.Type, OID: oid}))
	}
	return facts
}

// IsTemporary reports whether the session may have temporary objects, now or once st has run.
func (s *State) IsTemporary(st *statement.Statement) bool {
	return s.Temporary || st.Has(statement.Temporary) && st.Kind != statement.Session || s.factsOf(st).Direct&statement.MakesTemporary != 0
}

// unpreparable reports whether PREPARE TRANSACTION may refuse a transaction of this session with those effects.
func (s *State) unpreparable(e statement.Effects) bool {
	return e&statement.Unpreparable != 0 || e&statement.Undoes != 0 && s.Temporary ||
		e&statement.TransactionLock != 0 && (s.SessionLocks || e&statement.SessionLock != 0)
}

// lingers reports whether st, which has those facts, may do what no rollback undoes. That includes a session-level advisory lock, which would
// be counted twice. A function that both locks and unlocks is taken to leave nothing behind.
func (s *State) lingers(st *statement.Statement, facts graph.Facts) bool {
	const both = statement.SessionLock | statement.Unlocks
	all, direct := facts.All()&both, st.Body.Effects
	if st.Timing == statement.Prepared {
		direct |= s.prepared.code.Effects
	}
	return facts.May(statement.Lingers) || direct&all != 0 || all != 0 && all != both
}

// mayWrite reports whether a read needs a block at once: it is likely to write, or would lose its writes under the guard, or could not be
// run again if the guard stopped it.
func (s *State) mayWrite(read Statement) bool {
	known := s.Node.Catalog
	facts := s.factsOf(read.Statement).And(s.ofTypes(read))
	if read.Has(statement.OwnSchema) {
		facts = facts.And(known.Of(read.Body))
	}
	if read.Has(statement.BlockOnly) && len(read.Types) == 0 { // PostgreSQL refuses it before it runs
		return false
	}
	if facts.Direct&(statement.Writes|statement.Emits) != 0 || s.lingers(read.Statement, facts) {
		return true
	}
	return s.private.traps || facts.And(s.private.named.of(known)).LosesWrites() && (known.Any(graph.Traps) || facts.May(statement.WritesLarge))
}

// privateCode is the code of a session's temporary objects, which the catalog's Snapshot lacks. Every statement of the session may reach it.
type privateCode struct {
	named  keptCode // by all that may have made one
	stored keptCode // by the definitions of its views, functions, triggers and defaults
	traps  bool     // one is a function with a handler
}

func (s *State) notePrivate(st *statement.Statement) {
	p := &s.private
	if st.Has(statement.DiscardsAll) && s.Status == Idle {
		*p = privateCode{}
		return
	}
	defines := (st.Kind == statement.DDL || st.Kind == statement.TempDDL) && !st.Has(statement.Roles)
	named := slices.Contains(st.Body.Targets, "pg_temp") || st.Body.Effects&statement.MakesTemporary != 0
	if defines && !named && !s.IsTemporary(st) || !defines && (!s.Temporary || s.factsOf(st).Direct&statement.MakesTemporary == 0) {
		return
	}
	p.named.add(st.Body)
	if st.Timing == statement.Stored && (!st.Has(statement.Routine) || slices.Contains(st.Body.Targets, "pg_temp")) {
		p.stored.add(st.Body)
	}
	p.traps = p.traps || named && st.Has(statement.Routine) && st.Body.Effects&statement.Undoes != 0
}
