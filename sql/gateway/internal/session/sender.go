package session

import (
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// sender groups the methods that queue the client's messages for PostgreSQL. Every run of a client's statement goes through them, including
// retries.
type sender struct{ *Session }

// sendAll sends messages, and enters next when the last of their bytes has been added.
func (s sender) sendAll(messages []message, next func()) {
	for i := range messages {
		if m := &messages[i]; m.long || s.pg.Bare() || s.hooksOf(m) != nil {
			s.sendOne(m, func() { s.sendAll(messages[i+1:], next) })
			return
		}
		s.send(&messages[i])
	}
	s.then(next)
}

// sendOne sends m, and enters next when its last byte has been added or, if it runs a procedure that may commit, when that has ended.
func (s sender) sendOne(m *message, next func()) {
	s.hook(m, func() {
		if s.hooksOf(m) != nil && !s.willSkip() {
			s.runCall(m, next)
		} else if s.send(m); m.long {
			s.await(forRelay, next)
		} else {
			s.then(next)
		}
	})
}

func (s sender) send(m *message) {
	r := &s.request
	e := backend.Expect{Op: m.typ, Owner: m.owner, Name: m.name, Traits: m.traits}
	stmts := r.stmts[m.from:m.to]
	s.noteBind(m)
	if len(stmts) > 0 {
		e.Traits |= s.runs(stmts)
	} else if m.prepared != nil && m.prepared != m.next && s.plan.Status != plan.Failed {
		s.plan.Readies(m.prepared.Statement)
		s.noteDraws(m.prepared.Statement)
	}
	if h := s.hooksOf(m); h != nil {
		e.Position = h.position
	}
	if m.prepared != nil && isBrief(m.prepared.Statement) {
		e.Traits |= backend.Brief
	}
	switch owed := s.pg.Owed(); {
	case s.sendHooked(m, e):
		return
	case m.typ == 'Q':
		s.sendQuery(stmts, e)
		return
	case m.typ == 'P' && m.prepared == nil:
		delete(s.names.statements, "")
	case m.typ == 'P':
		if e.Prepared, e.Position = m.prepared, m.prepared.Position; s.sendStandIn(m, e) {
			return
		}
	case m.typ == 'E' && m.prepared != nil && m.prepared.EndsBlock():
		s.pg.AddCommit(m.prepared.Own(), e)
		return
	case m.typ == 'B' && m.prepared != nil:
		// Note which statement the portal runs. That was done when the request was planned, but a transaction may have ended since then, which clears
		// the session's map of portals.
		e.Prepared, s.names.portals[m.name] = m.was, m.prepared
	case m.typ == 'D' && len(owed) > 0 && owed[len(owed)-1].Name == m.name:
		// A Describe of the BEGIN or ROLLBACK that was just parsed or bound cannot wait for a lock (Brief), so an abort need not cancel it.
		// Describing any other statement may wait for one.
		e.Traits |= owed[len(owed)-1].Traits & backend.Brief
	}
	if s.pg.Add(r.bytes[m.at:m.at+m.n], e); m.long {
		s.in.flow = passed
	} else if m.strays(m.next) && r.guarded() && s.plan.MayLiftGuard(m.analyzes.Statement) {
		s.add(backend.Exposed, plan.CheckNoWrite)
	}
}

// sendStandIn sends the Parse m and returns true if its statement may commit, which a refused one may too.
func (s sender) sendStandIn(m *message, e backend.Expect) bool {
	if !m.prepared.EndsBlock() && m.prepared.Kind != statement.Refused {
		return false
	}
	_, rest, _ := wire.Cut(s.request.bytes[m.at+5 : m.at+m.n])
	text, types, _ := wire.Cut(rest)
	_, control := statement.Control(string(text))
	if control {
		s.pg.AddStandIn(string(text), types, e)
	}
	return control
}

// runs adds the possible side effects of stmts, which are about to be sent, to those that the transaction's commit must check for. It returns flags
// for handling their response, such as that they only read.
func (s sender) runs(stmts []plan.Statement) backend.Traits {
	traits := backend.Reads
	if len(stmts) > 1 || stmts[0].Kind != statement.Begin {
		s.history.opening = plan.Step{}
	}
	for _, st := range stmts {
		if s.plan.Status != plan.Failed || st.Controls() || s.request.script != nil && s.request.script.where != plan.FailedOne {
			s.plan.Runs(st)
			s.noteRun(st)
			s.noteDraws(st)
		}
		if st.Kind != statement.Read && st.Kind != statement.Session {
			traits = 0
		}
		if st.Has(statement.Chain) {
			s.plan.Observe(plan.Event{Kind: plan.NoSnapshot})
		}
		if st.Has(statement.DeallocatesAll) {
			// DEALLOCATE ALL drops the gateway's prepared statements too. Mark them for a new Parse now, because one may be queued before the
			// DEALLOCATE is answered, and would then fail.
			s.pg.Forget()
		}
	}
	if len(stmts) == 1 && isBrief(stmts[0]) {
		traits |= backend.Brief
	}
	if len(stmts) == 1 && stmts[0].Kind == statement.Commit && stmts[0].Has(statement.Chain) {
		traits |= backend.Chains
	}
	return traits
}

func isBrief(st plan.Statement) bool {
	return st.Kind == statement.Begin || st.Kind == statement.Rollback
}

// sendQuery sends the client's Query, or one of its statements by itself.
func (s sender) sendQuery(stmts []plan.Statement, e backend.Expect) {
	text := stmts[0].Source
	from, to := 0, len(text)
	if len(stmts) < len(s.request.stmts) {
		from, to = stmts[0].Start, stmts[0].End
	}
	var patches []statement.Patch
	for _, st := range stmts {
		patches = append(patches, s.plan.Patches(st)...)
	}
	text, e.Position = patched(text, from, to, patches)
	delete(s.names.statements, "") // a simple Query drops the unnamed statement in PostgreSQL too
	// PostgreSQL would ignore the Sync that follows a COPY FROM STDIN.
	if len(stmts) == 1 && (stmts[0].Kind == statement.Unknown || stmts[0].Kind != statement.CopyFrom && s.plan.Settings.Doubts(text, 1)) {
		s.pg.AddSingle(text, e)
	} else {
		s.pg.AddQuery(text, e)
	}
}

// patched returns source[from:to] with patches applied. position maps an error position in that text back to source; both count characters from 1.
// position is nil if no mapping is needed.
func patched(source string, from, to int, patches []statement.Patch) (text string, position func(n int) int) {
	if len(patches) == 0 && from == 0 {
		return source[:to], nil
	}
	return plan.Patched(source, from, to, patches), func(n int) int {
		n += wire.Characters(source[:from])
		before, done := 0, 0 // how much of source the loop has passed, in characters and in bytes
		for _, p := range patches {
			if before += wire.Characters(source[done:p.At]); n-1 < before {
				break
			}
			long, short := wire.Characters(p.Text), wire.Characters(source[p.At:p.At+p.Len])
			if n-1 < before+long {
				return before + 1 // a position inside a replacement maps to the start of the replaced text
			}
			n, before, done = n-(long-short), before+short, p.At+p.Len
		}
		return n
	}
}
