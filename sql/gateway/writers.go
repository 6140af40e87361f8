package gateway

import (
	"encoding/binary"
	"slices"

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
		if known := s.srv.currentRoutines().traps; known != nil && known.byAddress[address{pgType, oid}]|s.hazardsOf(st) == losesWrites {
			st.MarkWrote()
		}
	}
}

// firstUserOID is PostgreSQL's FirstNormalObjectId.
const firstUserOID = 16384

// privateCode is the code of a session's temporary objects, which the gateway's copy of the catalog lacks. Every read of the session may
// reach it. It belongs to the client's goroutine.
type privateCode struct {
	names    statement.Code // all that their definitions name
	routines bool           // one is a function with a handler

	known *traps  // of the last call of hazards, unless stale
	found hazards // its result
	stale bool
}

// notePrivate notes the temporary objects that st, which is about to run, may define.
func (s *session) notePrivate(st *statement.Statement) {
	p := &s.private
	if st.Has(statement.DiscardsAll) && s.status() == 'I' {
		*p = privateCode{}
		return
	}
	defines := st.Kind == statement.DDL || st.Kind == statement.TempDDL
	makesTemporary := !defines && s.effectsOf(st)&statement.MakesTemporary != 0
	named := slices.Contains(st.Body.Targets, "pg_temp") || st.Body.Effects&statement.MakesTemporary != 0
	if temporary := makesTemporary || defines && (named || s.isTemporary(st)); !temporary {
		return
	}
	remember(&p.names, statement.Code{Effects: st.Body.Effects & statement.Obscure, Calls: slices.Concat(st.Body.Calls, st.Body.Names, st.Body.Targets)})
	executes := st.Has(statement.Routine) && (slices.Contains(st.Body.Calls, "execute") || slices.Contains(st.Body.Targets, "execute"))
	if executes || len(p.names.Calls) == maxBlockCalls { // names that are built at run time, or that find no room
		p.names.Effects |= statement.Obscure
	}
	p.routines = p.routines || named && st.Has(statement.Routine) && st.Body.Effects&statement.Undoes != 0
	p.stale = true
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
