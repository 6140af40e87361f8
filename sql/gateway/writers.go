package gateway

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/statement"
)

// A read runs under the guard, and again in a block if PostgreSQL says that it writes. Two kinds have a block at once: those that may lose
// writes under the guard (traps.go), and those that name a function which may write (routines.go). By the time of its first write such a
// function may have done what no rollback undoes, such as a call over dblink, and would do it twice.

// markWriters marks those of stmts as writing that need a block at once. tx is the session's state: in a block it does not matter.
func (s *session) markWriters(tx byte, stmts ...*statement.Statement) {
	if tx != 'I' {
		return
	}
	for _, st := range stmts {
		if s.changesSessionLocks(st) || st != nil && st.Kind == statement.Read && !st.Wrote() && s.mayWrite(st) {
			st.MarkWrote()
		}
	}
}

func (s *session) mayWrite(read *statement.Statement) bool {
	effects := s.effectsOf(read)
	if read.Has(statement.OwnSchema) {
		effects = s.srv.currentRoutines().effectsOf(read.Body)
	}
	return effects&(statement.Writes|statement.Emits) != 0 || !read.Has(statement.BlockOnly) && s.hazardsOf(read) == losesWrites
}

// hazardsOf is what a read may reach in this session.
func (s *session) hazardsOf(read *statement.Statement) hazards {
	known := s.srv.currentRoutines().traps
	found := known.of(read.Body) | s.private.hazards(known)
	if known != nil && read.Timing == statement.Prepared {
		return losesWrites
	}
	return found
}

// markParameters marks a read whose Parse gives a parameter a type that may lose writes. types is the end of that message.
func (s *session) markParameters(st *statement.Statement, types []byte) {
	for types = types[2:]; len(types) >= 4 && st.Kind == statement.Read; types = types[4:] {
		oid := binary.BigEndian.Uint32(types)
		if oid < firstUserOID {
			continue
		}
		if known := s.srv.currentRoutines().traps; known != nil && known.byType[oid]|s.hazardsOf(st) == losesWrites {
			st.MarkWrote()
		}
	}
}

// firstUserOID is PostgreSQL's FirstNormalObjectId.
const firstUserOID = 16384

// refuseHeldTrap refuses a cursor WITH HOLD that may lose writes. Its query runs during COMMIT, when the transaction is read-only.
// No other session sees what the transaction has defined, so the query counts as reaching all that those definitions name.
func (s *session) refuseHeldTrap(st *statement.Statement) *mtm.Error {
	if !st.Has(statement.Holds) {
		return nil
	}
	s.mu.Lock()
	defined, named := s.tx.block.defined, s.tx.block.named
	s.mu.Unlock()
	switch {
	case defined.Effects&statement.Undoes != 0:
		return errHeldTrap
	case s.hazardsOf(st)|s.srv.currentRoutines().traps.of(named) != losesWrites:
		return nil
	case !s.srv.readsRoutines():
		return errHeldTrap
	}
	// hazardsOf assumes the worst of temporary objects, and of a catalog that it could not read. That is too little for a refusal.
	known := s.srv.routines.Load()
	fresh, err := lookUp(s.srv.own, func(ctx context.Context, conn *pgx.Conn) (*routines, error) {
		return readRoutines(ctx, conn, known.sources, known.lessons.wary)
	})
	switch {
	case err != nil:
		return &mtm.Error{
			Code: mtm.CodeSerialization, Msg: "could not read which functions the query of a cursor WITH HOLD may run", Detail: err.Error(),
			Hint: "The transaction might succeed if retried.", Err: err,
		}
	case fresh.traps.of(st.Body)|fresh.traps.of(named) == losesWrites:
		return errHeldTrap
	}
	return nil
}

// noteBeforeCursor lets refuseHeldTrap know what the statements define that came with st, and have yet to run before it.
func (s *session) noteBeforeCursor(st *statement.Statement, earlier []*statement.Statement) {
	if st == nil || !st.Has(statement.Holds) {
		return
	}
	for _, one := range earlier {
		if one != nil {
			s.noteEffects(one)
			s.notePrivate(one)
		}
	}
}

var errHeldTrap = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the query of a cursor WITH HOLD may run a function that writes and traps errors",
	Detail: "The query runs at COMMIT, when it cannot write, and the function would hide that error.",
	Hint: "Declare the cursor without HOLD, or store the rows in a temporary table first. Declare functions that only read STABLE. " +
		"Commit new functions and views before you declare the cursor.",
}

// privateCode is the code of a session's temporary objects, which the gateway's copy of the catalog lacks. Every read of the session may
// reach it. It belongs to the client's goroutine.
type privateCode struct {
	names    statement.Code // all that their definitions name
	routines bool           // one is a function with a handler

	known *traps  // of the last call of hazards, unless stale
	found hazards // its result
	stale bool
}

// notePrivate notes what st, which is about to run, may define that only this session sees: until it commits, or for good.
func (s *session) notePrivate(st *statement.Statement) {
	p := &s.private
	if st.Has(statement.DiscardsAll) && s.status() == 'I' {
		*p = privateCode{}
		return
	}
	defines := st.Kind == statement.DDL || st.Kind == statement.TempDDL
	makesTemporary := !defines && s.effectsOf(st)&statement.MakesTemporary != 0
	inDo := slices.Contains(st.Body.Targets, "create") || slices.Contains(st.Body.Targets, "alter")
	if !defines && !makesTemporary && !inDo {
		return
	}
	names := statement.Code{Effects: st.Body.Effects & statement.Obscure, Calls: slices.Concat(st.Body.Calls, st.Body.Names, st.Body.Targets)}
	if st.Has(statement.Routine) && slices.Contains(names.Calls, "execute") {
		names.Effects |= statement.Obscure
	}
	s.mu.Lock()
	rememberAll(&s.tx.block.named, names)
	s.mu.Unlock()
	named := slices.Contains(st.Body.Targets, "pg_temp") || st.Body.Effects&statement.MakesTemporary != 0
	if temporary := makesTemporary || defines && (named || s.isTemporary(st)); !temporary {
		return
	}
	rememberAll(&p.names, names)
	p.routines = p.routines || named && st.Has(statement.Routine) && st.Body.Effects&statement.Undoes != 0
	p.stale = true
}

// rememberAll is remember, for which the names that find no room count as obscure.
func rememberAll(kept *statement.Code, code statement.Code) {
	remember(kept, code)
	if len(kept.Calls) == maxBlockCalls {
		kept.Effects |= statement.Obscure
	}
}

func (p *privateCode) hazards(known *traps) hazards {
	if p.routines {
		return losesWrites
	}
	if p.stale || p.known != known {
		p.known, p.found, p.stale = known, known.of(p.names), false
	}
	return p.found
}
