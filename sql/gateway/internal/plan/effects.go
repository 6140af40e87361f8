package plan

import (
	"slices"

	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// PostgreSQL does not report in advance that a function has sent a notification or used a foreign server, and a refused PREPARE TRANSACTION aborts
// the transaction. The gateway therefore predicts such effects from the code that the transaction may have run.

// maxCalls bounds each list of function, table or setting names that is collected from a transaction's statements, or a session's prepared
// statements. Code with more names counts as statement.Obscure, that is, as able to do anything.
const maxCalls = 5000

// TakesLock is the set of effects that mean taking an advisory lock, at session or transaction level.
const TakesLock = statement.SessionLock | statement.TransactionLock

// asked has the side effects that a transaction is assumed to have had if it ran code that cannot be analyzed: table locks, advisory locks, writes to
// large objects and use of sequences. The commit then asks PostgreSQL whether they really happened.
const asked = statement.LocksTable | statement.TransactionLock | statement.WritesLarge | statement.Draws

// remember adds one statement's side effects, and the functions and tables that it names, to kept, which summarizes many statements, such as all
// those of a transaction. If a list of names would exceed maxCalls, kept is marked as able to do anything (statement.Obscure).
func remember(kept *statement.Code, code statement.Code) {
	kept.Effects, kept.Commands, kept.Flags = kept.Effects|code.Effects, kept.Commands|code.Commands, kept.Flags|code.Flags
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
	if !kept.AddEntries(&code, maxCalls) {
		kept.Effects |= statement.Obscure
	}
}

// keptCode lists the functions, tables and side effects in SQL that only one session knows, such as its prepared statements or uncommitted functions.
// The shared catalog cache lacks this SQL, which the gateway needs to predict whether a statement writes or notifies.
type keptCode struct {
	code statement.Code
	any  bool
	// by is the version of the catalog from which the cached side effects in facts were computed, or nil if they must be computed again.
	by    *catalog.Snapshot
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

// Prepares records the side effects of a prepared statement and the names that it mentions, so that the gateway can predict what a later EXECUTE may
// do.
func (s *State) Prepares(code statement.Code) { s.prepared.add(code) }

// NeedsCatalog reports whether the cached catalog must be refreshed before st is planned, in order to predict what its functions and triggers do. DDL
// that runs no such code needs no refresh, which keeps a series of DDL statements from reading the catalog after each one.
func (s *State) NeedsCatalog(st Statement) bool {
	return st.Kind == statement.Read || st.OnLogin != "" || runsCode(st.Statement) || s.mayRunDefined(st.Statement)
}

func runsCode(st *statement.Statement) bool {
	switch c := &st.Body; {
	case !st.ReadsOrWrites():
		return false
	case st.Timing == statement.Stored:
		// CREATE, ALTER and PREPARE only store their code for later. The exception is an ALTER TABLE that evaluates DEFAULT or USING for each row.
		computes := func(word string) bool { return word == "default" || word == "using" }
		return st.Verb == "alter" && len(c.Calls) > 0 && (slices.ContainsFunc(c.Targets, computes) || slices.ContainsFunc(c.Calls, computes))
	default:
		return st.Kind != statement.DDL || len(c.Calls)+len(c.Targets) > 0
	}
}

// mayRunDefined reports whether st may run functions, triggers or rules that its own transaction has created, whose side effects then count as st's.
func (s *State) mayRunDefined(st *statement.Statement) bool {
	return st.ReadsOrWrites() && st.Verb == "" && s.Block.defined.any
}

// lasting has the side effects that may outlive an aborted transaction: actions that no rollback undoes, such as dblink calls, changed settings, and
// whatever unanalyzable code does.
const lasting = statement.Lingers | statement.Sets | statement.Obscure

// factsOf returns the possible effects of running st, according to the committed catalog and the session's own objects.
func (s *State) factsOf(st *statement.Statement) graph.Facts {
	known := s.Node.Catalog
	switch {
	case st == LargeCall.Statement:
		return graph.Facts{}
	case st.Kind == statement.Unknown && (st.Timing != statement.Prepared || !s.prepared.any):
		// The gateway could not read the statement's text, for example because it is too long, so assume every side effect. A Bind of a statement
		// that SQL's PREPARE has defined does not get here, because its text was read then.
		return graph.Facts{Direct: statement.Obscure}
	case st.Has(statement.OwnSchema), st.Timing == statement.Stored && runsCode(st):
		facts := known.Of(st.Body)
		return graph.Facts{Fired: facts.All() & lasting, Session: facts.Session}
	case st.Timing == statement.Stored:
		return graph.Facts{}
	case !runsCode(st):
		return graph.Facts{Direct: st.Body.Effects, Session: graph.Own(&st.Body).Session}
	}
	private := s.private.stored.of(known)
	facts := known.Of(st.Body).And(graph.Facts{Fired: private.All() & (lasting | statement.Draws | TakesLock | sessionLocks), Session: private.Session})
	if st.Timing == statement.Prepared {
		return facts.And(s.prepared.of(known))
	}
	return facts
}

// Facts returns all possible effects of st, including those of code that its transaction has created and not yet committed.
func (s *State) Facts(st *statement.Statement) graph.Facts {
	if s.mayRunDefined(st) {
		return s.factsOf(st).And(s.Block.defined.of(s.Node.Catalog))
	}
	return s.factsOf(st)
}

// MayDo returns the side effects, such as advisory locks or large-object writes, that st may have by itself or through functions, but not through
// triggers.
func (s *State) MayDo(st *statement.Statement) statement.Effects { return s.Facts(st).Direct }

func (s *State) noteEffects(st Statement) {
	b, known, facts := &s.Block, s.Node.Catalog, s.Facts(st.Statement)
	if b.firstCatalog == nil && st.ReadsOrWrites() {
		b.firstCatalog = known
	}
	if facts.All()&statement.Sets != 0 {
		s.noteSetters(st)
	}
	if st.Kind == statement.Session || facts.All()&(statement.Sets|statement.Obscure) != 0 {
		s.SetCount, b.tags = s.SetCount+1, b.tags|tagSet
	}
	s.noteFacts(facts)
	s.noteReach(st, facts)
	s.noteCursor(st)
	s.noteUnnamed(s.ofTypes(st).All())
	if st.Timing == statement.Stored {
		s.uses |= graph.Own(&st.Body).Session & graph.EmptiesAtCommit
		if st.Kind != statement.Session {
			// Remember the code that the statement defines, so that its side effects count if this transaction runs it before it is committed. SQL's
			// PREPARE is skipped, because Planner.Read has already recorded its query.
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

// noteSetters records the settings that st may change, so that they can be restored if the cluster aborts the transaction after it was prepared.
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
	s.noteSession(facts)
	s.Temporary = s.Temporary || facts.Direct&statement.MakesTemporary != 0
	s.SessionLocks = s.SessionLocks || facts.All()&statement.SessionLock != 0
	if facts.Direct&statement.Emits != 0 {
		// A logical message must reach the other nodes, but the commit's check for writes looks only at tables. These flags force a commit on all
		// nodes.
		b.tags |= tagWrote | tagForgot
	}
}

// noteUnnamed adds to the transaction the side effects, such as locks, of code that no statement names: event triggers, and the domain checks of
// parameters. The commit must check for those too.
func (s *State) noteUnnamed(effects statement.Effects) {
	if s.noteFacts(graph.Facts{Fired: effects}); effects&statement.Sets != 0 {
		s.noteSettings(statement.AnyName)
	}
}

// ofTypes returns the possible effects of converting st's parameters to their user-defined types, for example by domain checks.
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

// unpreparable reports whether PREPARE TRANSACTION may fail, or must be avoided, for a transaction of this session that has the effects e.
func (s *State) unpreparable(e statement.Effects) bool {
	return e&statement.Unpreparable != 0 || e&statement.Undoes != 0 && s.Temporary || s.TracksOrigin() ||
		e&statement.TransactionLock != 0 && (s.SessionLocks || e&statement.SessionLock != 0)
}

// mayWrite reports whether a statement that looks like a read should run in a writable transaction block from the start. That is the case if it is
// likely to write, if it would silently lose writes in a read-only transaction, or if it could not be retried after a read-only error.
// plans has the plan of that statement alone.
func (s *State) mayWrite(plans []Plan) bool {
	read, known := plans[0].Statement, s.Node.Catalog
	facts := s.factsOf(read.Statement).And(s.ofTypes(read))
	if read.Has(statement.OwnSchema) {
		facts = facts.And(known.Of(read.Body))
	}
	if read.Has(statement.BlockOnly) && len(read.Types) == 0 {
		// A statement such as LOCK TABLE works only in a transaction block. Open none for it, so that PostgreSQL rejects it as usual, without running
		// it.
		return false
	}
	if facts.Direct&(statement.Writes|statement.Emits) != 0 || !s.leavesNoTrace(facts, plans) {
		return true
	}
	if read.Timing == statement.Prepared && facts.May(statement.Writes) {
		return true // the check of a parameter's domain may write, on PostgreSQL 15 even in read-only mode
	}
	return s.private.traps || facts.And(s.private.named.of(known)).LosesWrites() && (known.Any(graph.Traps) || facts.May(statement.WritesLarge))
}

// privateCode summarizes the SQL in a session's temporary functions, views, triggers and defaults, which the gateway's cached catalog lacks. The
// gateway does not track which statement uses which of these objects, and so assumes that any statement of the session may run them.
type privateCode struct {
	// named summarizes every statement of the session that may have created a temporary object. If such an object could write and trap the error of a
	// read-only transaction, the session's reads get writable transactions instead.
	named keptCode
	// stored summarizes the session's temporary views, functions, triggers and defaults. Any query is assumed to have their effects that no rollback
	// undoes, such as using a sequence, which its commit then checks for or which prevent its retry.
	stored keptCode
	// traps is true if the session has a temporary function. That may trap the read-only error by which the gateway notices that a SELECT writes,
	// or write catalogs by a command that raises none, such as CLUSTER. All of the session's reads then run in writable transactions.
	traps bool
	// prepared has the code of each PREPARE by its name, so that a session's prepared UPDATE does not make its prepared queries collide. DISCARD
	// ALL removes these too.
	prepared map[string]*statement.Code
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
	p.traps = p.traps || named && st.Has(statement.Routine)
}
