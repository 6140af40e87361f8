package plan

import (
	"slices"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/statement"
)

// PostgreSQL does not tell beforehand that a function has sent a notification or used a foreign server, and a PREPARE TRANSACTION that it
// refuses ends the transaction. So the gateway goes by what the transaction's code may have done.

// maxCalls bounds the names of functions that are remembered for a transaction, and for a session's prepared statements.
const maxCalls = 1000

// TakesLock is the effects of taking an advisory lock.
const TakesLock = statement.SessionLock | statement.TransactionLock

// remember adds what code calls, and its effects, to kept.
func remember(kept *statement.Code, code statement.Code) {
	kept.Effects |= code.Effects
	for _, name := range code.Calls {
		if len(kept.Calls) < maxCalls && !slices.Contains(kept.Calls, name) {
			kept.Calls = append(kept.Calls, name)
		}
	}
}

// NeedsCatalog reports whether Node.Catalog must be current before st is planned. For plain DDL it need not, or a series of DDL
// statements would read the catalog after each.
func (s *State) NeedsCatalog(st Statement) bool {
	return st.Kind == statement.Read || runsCode(st.Statement) || s.mayRunDefined(st.Statement)
}

func runsCode(st *statement.Statement) bool {
	return st.ReadsOrWrites() && st.Timing != statement.Stored && (st.Kind != statement.DDL || len(st.Body.Calls) > 0 || st.Timing != statement.Direct)
}

// mayRunDefined reports whether st may run what its own transaction has defined.
func (s *State) mayRunDefined(st *statement.Statement) bool {
	return st.ReadsOrWrites() && st.Verb == "" && (s.Block.defined.Effects != 0 || len(s.Block.defined.Calls) > 0)
}

// EffectsOf is what running st may do.
func (s *State) EffectsOf(st *statement.Statement) statement.Effects {
	switch {
	case !st.ReadsOrWrites() || st.Has(statement.OwnSchema) || st.Timing == statement.Stored:
		return 0
	case !runsCode(st):
		return st.Body.Effects
	case st.Timing == statement.Prepared:
		return s.Node.Catalog.EffectsOf(st.Body) | s.Node.Catalog.EffectsOf(s.Prepared)
	}
	return s.Node.Catalog.EffectsOf(st.Body)
}

func (s *State) noteEffects(st *statement.Statement) {
	if st.Timing == statement.Stored && st.Kind == statement.Session {
		return // PREPARE: Read has remembered its code
	}
	b, known := &s.Block, s.Node.Catalog
	b.reach.Note(known, st)
	if st.Timing == statement.Stored {
		remember(&b.defined, st.Body)
		return
	}
	effects := s.MayDo(st)
	if st.Kind == statement.Savepoint {
		effects = st.Body.Effects
	}
	for _, name := range st.Body.Calls {
		if known.Has(name) && len(b.called) < maxCalls && !slices.Contains(b.called, name) {
			b.called = append(b.called, name)
		}
	}
	b.Effects |= effects
	s.Temporary = s.Temporary || effects&statement.MakesTemporary != 0
	s.SessionLocks = s.SessionLocks || effects&statement.SessionLock != 0
	if effects&statement.Emits != 0 {
		b.tags |= tagWrote | tagForgot // so that it is prepared, whatever its locks say
	}
}

// MayDo is all that st may do, also through what its transaction has defined.
func (s *State) MayDo(st *statement.Statement) statement.Effects {
	if s.mayRunDefined(st) {
		return s.EffectsOf(st) | s.Node.Catalog.EffectsOf(s.Block.defined)
	}
	return s.EffectsOf(st)
}

// IsTemporary reports whether the session may have temporary objects, now or once st has run.
func (s *State) IsTemporary(st *statement.Statement) bool {
	return s.Temporary || st.Has(statement.Temporary) && st.Kind != statement.Session || s.EffectsOf(st)&statement.MakesTemporary != 0
}

// unpreparable reports whether PREPARE TRANSACTION may refuse a transaction of this session with those effects.
func (s *State) unpreparable(e statement.Effects) bool {
	return e&statement.Unpreparable != 0 || e&statement.Undoes != 0 && s.Temporary ||
		e&statement.TransactionLock != 0 && (s.SessionLocks || e&statement.SessionLock != 0)
}

// changesSessionLocks reports whether running st twice could leave a cluster-wide lock counted twice, or release one too many.
// A function that both locks and unlocks is taken to leave nothing behind.
func (s *State) changesSessionLocks(st *statement.Statement) bool {
	if !s.Node.ClusterLocks {
		return false
	}
	const both = statement.SessionLock | statement.Unlocks
	all, direct := s.EffectsOf(st)&both, st.Body.Effects
	if st.Timing == statement.Prepared {
		direct |= s.Prepared.Effects
	}
	return direct&all != 0 || all != 0 && all != both
}

// mayWrite reports whether a read needs a block at once. One that can reach both a trap and a write would lose its writes under the guard.
// One that calls a function which may write may do, before its first write, what no rollback undoes, such as a call over dblink.
func (s *State) mayWrite(read Statement) bool {
	known := s.Node.Catalog
	if (s.EffectsOf(read.Statement)|known.EffectsOf(read.Body))&(statement.Writes|statement.Emits|statement.WritesLarge) != 0 || s.changesSessionLocks(read.Statement) {
		return true
	}
	found := known.HazardsOf(read.Body) | s.private.hazards(known)
	for _, oid := range read.Types {
		found |= known.HazardsOfType(oid)
	}
	if known.Traps() && read.Timing == statement.Prepared {
		found = catalog.LosesWrites
	}
	return found == catalog.LosesWrites && (!read.Has(statement.BlockOnly) || len(read.Types) > 0)
}

// privateCode is the code of a session's temporary objects, which the catalog's Snapshot lacks. Every read of the session may reach it.
type privateCode struct {
	names    statement.Code // all that their definitions name
	routines bool           // one is a function with a handler

	by    *catalog.Snapshot // that gave found; nil: found is stale
	found catalog.Hazards
}

func (s *State) notePrivate(st *statement.Statement) {
	p := &s.private
	if st.Has(statement.DiscardsAll) && s.Status == Idle {
		*p = privateCode{}
		return
	}
	defines := st.Kind == statement.DDL || st.Kind == statement.TempDDL
	named := slices.Contains(st.Body.Targets, "pg_temp") || st.Body.Effects&statement.MakesTemporary != 0
	if defines && !named && !s.IsTemporary(st) || !defines && s.EffectsOf(st)&statement.MakesTemporary == 0 {
		return
	}
	remember(&p.names, statement.Code{Effects: st.Body.Effects & statement.Obscure, Calls: slices.Concat(st.Body.Calls, st.Body.Names, st.Body.Targets)})
	executes := st.Has(statement.Routine) && (slices.Contains(st.Body.Calls, "execute") || slices.Contains(st.Body.Targets, "execute"))
	if executes || len(p.names.Calls) == maxCalls { // names that are built at run time, or that find no room
		p.names.Effects |= statement.Obscure
	}
	p.routines = p.routines || named && st.Has(statement.Routine) && st.Body.Effects&statement.Undoes != 0
	p.by = nil
}

func (p *privateCode) hazards(known *catalog.Snapshot) catalog.Hazards {
	if p.routines {
		return catalog.LosesWrites
	}
	if p.by != known {
		p.by, p.found = known, known.HazardsOf(p.names)
	}
	return p.found
}
