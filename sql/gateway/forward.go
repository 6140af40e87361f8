package gateway

import (
	"mtm/sql/statement"
)

// clientStatement is a statement of the client that is about to go to PostgreSQL.
type clientStatement struct {
	stmt *statement.Statement // nil: the lexer could not read it
	def  *prepared            // nil in the simple protocol

	// bind is the Bind message with its parameters, valid during the call. It is nil in the simple protocol, and if the Bind was
	// sent ahead of its Execute: before a Flush or a Sync, or because of batchLimit or maxMetas.
	bind []byte
}

// beforeStatement is called each time that a statement of the client is appended to what goes to PostgreSQL, in both protocols, and
// again if the gateway repeats it. What it injects runs right before the statement, or before the Query that contains it.
// Statements that the gateway refuses or carries out itself do not pass here; nor do longQuery and functionCall, which are not read.
func (s *session) beforeStatement(c clientStatement) {
	if c.stmt == nil {
		s.mu.Lock()
		s.tx.block.reach.may = true
		s.mu.Unlock()
		return
	}
	s.noteEffects(c.stmt)
	s.notePrivate(c.stmt)
	s.noteImport(c.stmt)
	s.noteTemporary(c.stmt)
	s.noteTableLocks(c.stmt)
}

// appendQuery appends msg, a Query of the client that consists of stmts. e is its answer.
func (s *session) appendQuery(msg []byte, stmts []*statement.Statement, e expect) {
	for _, st := range stmts {
		s.beforeStatement(clientStatement{stmt: st})
	}
	s.toBackend = append(s.toBackend, msg...)
	s.mu.Lock()
	s.queue.push(e)
	s.mu.Unlock()
}

// appendMeta appends an extended message of the client.
func (s *session) appendMeta(m meta) {
	if m.typ == 'E' && m.def != nil {
		s.beforeStatement(clientStatement{stmt: m.def.stmt, def: m.def, bind: m.bind})
	} else if m.typ == 'E' { // of unknownQuery
		s.beforeStatement(clientStatement{})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.toBackend = append(s.toBackend, s.batch[m.off:m.off+m.n]...)
	e := expect{op: m.typ, name: m.name, brief: isBrief(m.kind())}
	if m.silent {
		e.role, e.his = roleOurs, true
	}
	switch m.typ {
	case 'P':
		e.parse = m.def
	case 'B':
		e.parse = m.was
	case 'C':
		e.read = !m.portal
	case 'D':
		e.quiet = m.simple
		if owed := s.queue.pending(); len(owed) > 0 { // that of another statement may wait for a lock
			last := owed[len(owed)-1]
			e.brief = last.brief && last.name == m.name
		}
	case 'E':
		e.read = m.kind() == statement.Read
		e.chain = m.kind() == statement.Commit && m.def.stmt.Has(statement.Chain)
		if m.kind() == statement.Session && m.def.stmt.Has(statement.DeallocatesAll) {
			s.stmts.forgetInjected() // ours may follow before it is answered
		}
	}
	s.queue.push(e)
}

// appendBatch appends messages as they are.
func (s *session) appendBatch(metas []meta) {
	for _, m := range metas {
		s.appendMeta(m)
	}
}

// appendUnit appends the client's messages, but for the Closes that end a batch: what they close must be there if it is sent again.
func (s *session) appendUnit(u *unit) {
	if u.ext {
		s.appendBatch(u.metas[:closesFrom(u.metas)])
		return
	}
	s.mu.Lock()
	quiet := s.unit.guarded == nil
	s.mu.Unlock()
	s.appendQuery(s.batch, u.stmts, expect{op: 'Q', quiet: quiet, read: !u.wrote && u.stmts[0] != nil && u.stmts[0].Kind == statement.Read})
}

// forward passes session.batch on as it is; read: its tags are no sign of writing.
func (s *session) forward(read bool) error { return s.forwardAs(expect{op: 'Q', read: read}) }

func (s *session) forwardAs(e expect) error {
	s.clearStep()
	s.appendQuery(s.batch, s.queried, e)
	return s.send()
}
