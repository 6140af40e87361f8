package gateway

import (
	"context"

	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// extended is the batch of extended messages that is being gathered: those since the last Sync.
type extended struct {
	open    bool   // some were sent to PostgreSQL already
	wrapped bool   // … in a block that the client does not see
	failed  bool   // one of those failed: the rest, up to Sync, is to be skipped
	ran     bool   // something was executed since the last answer was waited for
	sent    bool   // … or only sent, as a Parse is that may fail
	ended   bool   // a block has ended since the last Sync
	reindex string // a REINDEX CONCURRENTLY that the other nodes run when it is done
	synced  bool   // the client's Sync is answered for already, but for telling him
	cur     byte   // state of the transaction behind what was sent
	metas   []meta // gathered in session.batch, not sent
}

// meta is one message of a batch.
type meta struct {
	typ    byte
	off, n int       // its bytes in session.batch
	name   string    // P, C: of the statement; B, E: of the portal
	source string    // B: of the statement
	def    *prepared // P: what it defines; B, E: what it runs
	was    *prepared // B: what its portal ran before
	bind   []byte    // E: the Bind of its portal, if that is in session.batch too
	portal bool      // C: closes a portal

	inited *clusterInit // E: see executeInit
	silent bool         // the answer is not for the client
	simple bool         // D: of a Query that runs as a prepared statement; the client is not told NoData
}

// maxMetas bounds how many messages are looked at together.
const maxMetas = 1000

// extendedMessage gathers a message, and deals with what was gathered at Sync, at Flush and when it gets much.
func (s *session) extendedMessage(ctx context.Context, typ byte, size int) error {
	if !s.ext.open && len(s.ext.metas) == 0 {
		if err := s.settle(ctx); err != nil {
			return err
		}
		s.out.newUnit()
		s.batch = s.batch[:0]
	}
	switch {
	case typ == 'S':
		if err := s.cr.Discard(size); err != nil {
			return err
		}
		return s.syncBatch(ctx)
	case typ == 'H':
		if err := s.cr.Discard(size); err != nil {
			return err
		}
		err := s.steps(ctx, 'H')
		s.out.flushOut() // he waits, and perhaps PostgreSQL has nothing more to say
		return err
	case s.ext.failed:
		return s.cr.Discard(size)
	}
	if len(s.ext.metas) > 0 && (len(s.batch)+size > batchLimit || len(s.ext.metas) >= maxMetas) {
		if err := s.steps(ctx, 0); err != nil || s.ext.failed {
			if err == nil {
				err = s.cr.Discard(size)
			}
			return err
		}
	}
	if typ == 'B' && size > batchLimit {
		return s.largeBind(ctx, size)
	}
	m := meta{typ: typ, off: len(s.batch), n: size}
	var err error
	if s.batch, err = s.cr.AppendTo(s.batch, size); err != nil {
		return err
	}
	if !s.describeMessage(&m, s.batch[m.off+5:]) {
		return wire.ProtocolError("invalid message format")
	}
	s.ext.metas = append(s.ext.metas, m)
	return nil
}

// describeMessage reads what must be known of a message; false: it is malformed.
func (s *session) describeMessage(m *meta, body []byte) bool {
	switch m.typ {
	case 'P':
		name, rest, ok := wire.Cut(body)
		text, rest, ok2 := wire.Cut(rest)
		if !ok || !ok2 || len(rest) < 2 {
			return false
		}
		m.name = string(name)
		s.describeParse(m, string(text), rest)
	case 'B':
		portal, rest, ok := wire.Cut(body)
		source, _, ok2 := wire.Cut(rest)
		if !ok || !ok2 {
			return false
		}
		m.name, m.source = string(portal), string(source)
	case 'E':
		portal, rest, ok := wire.Cut(body)
		if !ok || len(rest) < 4 {
			return false
		}
		m.name = string(portal)
	case 'C', 'D':
		if len(body) < 2 {
			return false
		}
		name, _, ok := wire.Cut(body[1:])
		if !ok {
			return false
		}
		m.name, m.portal = string(name), body[0] == 'P'
	}
	return true
}

// describeParse classifies the text of a Parse, and gives a BEGIN the access mode that the guard would take from it.
func (s *session) describeParse(m *meta, text string, params []byte) {
	m.def = &prepared{init: s.initCall(text)}
	if m.def.init != nil {
		text = initClusterResult
		s.replaceParse(m, text, params)
		params = s.batch[m.off+m.n-len(params) : m.off+m.n]
	}
	stmts, ok := s.split(text)
	if !ok {
		if bare, control := statement.Control(text); control {
			if stmts, ok = s.split(bare); bare != "" && ok {
				text = bare
				s.replaceParse(m, text, params)
				params = s.batch[m.off+m.n-len(params) : m.off+m.n]
			} else {
				m.def.stmt = &statement.Statement{Kind: statement.Refused, Why: unreadable, Hint: unreadableHint}
				return
			}
		}
	}
	if !ok {
		if e := errUnread(text); e != nil {
			m.def.stmt = &statement.Statement{Kind: statement.Refused, Why: e.Msg, Hint: e.Hint}
		}
		return
	}
	if len(stmts) != 1 { // PostgreSQL refuses several; an empty one does nothing
		if len(stmts) == 0 {
			m.def.stmt = &statement.Statement{Kind: statement.Session}
		}
		return
	}
	st := stmts[0]
	m.def.stmt = st
	s.markParameters(st, params)
	if st.Kind == statement.DDL || st.Has(statement.Everywhere) {
		m.def.text = ddlText(st, text)
	} else if m.def.setsDefault() || st.Kind == statement.Begin {
		m.def.text = st.Text(text)
	}
	switch patches := s.patches(st, st.Hide); {
	case st.Kind == statement.Begin && !st.Has(statement.AccessMode) && !s.readOnly.current:
		m.def.writable = true
		s.replaceParse(m, writable(st, text), params)
	case len(patches) > 0:
		m.def.hide = newHidden(text, patches)
		s.replaceParse(m, statement.Apply(text, patches), params)
	}
}

// replaceParse gives the Parse that was gathered last another text.
func (s *session) replaceParse(m *meta, text string, params []byte) {
	rest := string(params)
	b, at := wire.Begin(s.batch[:m.off], 'P')
	b = wire.CString(wire.CString(b, m.name), text)
	s.batch = wire.End(append(b, rest...), at)
	m.n = len(s.batch) - m.off
}

// resolve finds out what each Execute runs, by the messages before it and what was prepared earlier.
func (s *session) resolve() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var parsed map[string]*prepared
	for i := range s.ext.metas {
		m := &s.ext.metas[i]
		switch m.typ {
		case 'P':
			if parsed == nil {
				parsed = make(map[string]*prepared, 1)
			}
			parsed[m.name] = m.def
		case 'B':
			def := parsed[m.source]
			if def == nil {
				def = s.queue.pendingParse(m.source)
			}
			if def == nil {
				def = s.stmts.byName[m.source]
			}
			if def == nil && m.source == "" { // PostgreSQL may have one by that name that a Query should have taken away
				def = &prepared{stmt: &statement.Statement{Kind: statement.Refused, Why: "unnamed prepared statement does not exist", Code: "26000"}}
			}
			if def == nil {
				def = &prepared{}
			}
			if m.def == nil {
				m.was = s.stmts.portals[m.name]
			}
			s.stmts.portals[m.name], m.def = def, def
		case 'E':
			m.def, m.bind = s.stmts.portals[m.name], s.lastBind(s.ext.metas[:i], m.name)
			if m.def == nil {
				m.def = &prepared{}
			}
		}
	}
}

// lastBind is the last Bind of portal among metas; nil if there is none.
func (s *session) lastBind(metas []meta, portal string) []byte {
	for i := len(metas) - 1; i >= 0; i-- {
		if m := &metas[i]; m.typ == 'B' && m.name == portal {
			return s.batch[m.off : m.off+m.n]
		}
	}
	return nil
}

// unprepare closes the named statements that a batch prepared when it was sent before.
func (s *session) unprepare(metas []meta) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range metas {
		if m.typ == 'P' && m.name != "" {
			s.toBackend = wire.AppendClose(s.toBackend, 'S', m.name)
			s.queue.push(expect{op: 'C', role: roleOurs})
		}
	}
}

// closesFrom is where the Closes begin that end a batch.
func closesFrom(metas []meta) int {
	n := len(metas)
	for n > 0 && metas[n-1].typ == 'C' {
		n--
	}
	return n
}

// finishCloses does what the Closes say that end a batch, which is done, and gives their answers: none can fail.
func (s *session) finishCloses(metas []meta) (answers []byte) {
	s.mu.Lock()
	for _, m := range metas[closesFrom(metas):] {
		answers = append(answers, '3', 0, 0, 0, 4)
		if !m.portal { // the end of the transaction has closed those
			s.toBackend = append(s.toBackend, s.batch[m.off:m.off+m.n]...)
			s.queue.push(expect{op: 'C', role: roleOurs})
			delete(s.stmts.byName, m.name)
		}
	}
	s.mu.Unlock()
	if len(s.toBackend) > 0 {
		s.sync(true)
	}
	return answers
}

// statement names the prepared statement that a message is about; sets: it prepares or closes it.
func (m *meta) statement() (name string, sets, ok bool) {
	switch {
	case m.typ == 'B':
		return m.source, false, true
	case m.typ == 'D' && !m.portal:
		return m.name, false, true
	case m.typ == 'P', m.typ == 'C' && !m.portal:
		return m.name, true, true
	}
	return "", false, false
}

// replaces reports whether messages use a statement that was there before them, and then close it or prepare another by its name: sent again
// they would miss it, or take the new one for it.
func replaces(metas []meta) bool {
	for i := range metas {
		name, sets, _ := metas[i].statement()
		for j := 0; sets && j < i; j++ {
			if other, set, ok := metas[j].statement(); ok && other == name {
				if !set {
					return true
				}
				break
			}
		}
	}
	return false
}

// kind is that of what an Execute runs.
func (m *meta) kind() statement.Kind {
	if m.def == nil || m.def.stmt == nil {
		return statement.Unknown
	}
	return m.def.stmt.Kind
}

// setsDefault reports whether it may change the client's default_transaction_read_only.
func (p *prepared) setsDefault() bool {
	return p.stmt != nil && p.stmt.SetsMode() && p.stmt.Has(statement.ShowsReadOnly)
}

// sets reports whether an Execute may change the block's access mode.
func (m *meta) sets() bool { return m.kind() == statement.Session || m.kind() == statement.Unknown }

// plain reports whether an Execute may run under the guard, outside of a block.
func (m *meta) plain() bool {
	switch m.kind() {
	case statement.Read, statement.Session:
		return !m.def.stmt.Wrote() && !m.def.stmt.Unguards()
	case statement.Local:
		return !m.def.stmt.Has(statement.Unguarded)
	}
	return false
}

// special reports whether an Execute needs more than to be passed on, even in a block.
func (m *meta) special() bool {
	switch m.kind() {
	case statement.Begin, statement.Commit, statement.Rollback, statement.Savepoint, statement.DDL, statement.CopyFrom,
		statement.Refused, statement.PrepareTx, statement.FinishPrepared:
		return true
	case statement.Local:
		return m.def.stmt.Flags&(statement.Unguarded|statement.Everywhere) != 0
	case statement.Read, statement.Session:
		return m.def.stmt.Has(statement.ShowsReadOnly)
	}
	return false
}

// syncBatch deals with what was gathered, now that its Sync is here.
func (s *session) syncBatch(ctx context.Context) error {
	s.srv.count.statements.Add(1)
	if s.ext.open {
		return s.steps(ctx, 'S')
	}
	metas := s.ext.metas
	s.resolve()
	tx := s.status()
	var ran []*statement.Statement
	bound := 0
	plain, special, unguarded := true, false, false
	for i := range metas {
		m := &metas[i]
		if m.typ == 'B' {
			bound++
		}
		if m.typ != 'E' {
			continue
		}
		s.markWriters(tx, m.def.stmt)
		if m.sets() {
			s.noteSet(m.def.stmt)
		}
		ran = append(ran, m.def.stmt)
		plain = plain && m.plain()
		special = special || m.special() || tx != 'I' && locksTables(m.def.stmt)
		unguarded = unguarded || m.kind() == statement.Local && m.def.stmt.Has(statement.Unguarded)
		if m.def.stmt != nil && m.def.stmt.Has(statement.ShowsPrepared) {
			s.hidePrepared()
		}
		if e := s.refusalOf(ctx, m, tx); e != nil {
			special = true
		}
	}
	switch {
	case tx == 'T' && s.hasUntold():
		return s.steps(ctx, 'S')
	case tx == 'E' && !special || len(ran) == 0, len(ran) == 1 && bound == 1 && s.showsNotServing(ran[0], tx):
	case unguarded && tx == 'I' && !s.readOnly.current && len(ran) == 1 && bound == 1:
		return s.unguardedBatch(ctx, metas)
	case special:
		return s.specialBatch(ctx)
	case len(ran) == 1 && bound == 1 && s.analyzesAlone(ran[0], tx):
		return s.analyzeBatch(ctx, metas)
	case tx == 'I' && replaces(metas[:closesFrom(metas)]): // it cannot be sent again, so it has a block at once
		if err := s.steps(ctx, 0); err != nil {
			return err
		}
		return s.steps(ctx, 'S')
	case tx == 'I':
		u := &unit{stmts: ran, metas: metas, ext: true}
		if plain && (len(ran) == 1 || !u.once()) { // it may have to be repeated
			return s.guardBatch(ctx, u)
		}
		u.fast = !s.readOnly.current && len(ran) == 1 && ran[0] != nil && ran[0].Has(statement.PlainDML) && ran[0].Kind == statement.Write
		s.ext.metas = nil
		err := s.runWrapped(ctx, u)
		s.ext.metas = metas[:0]
		return err
	}
	s.resetStep(false)
	s.appendBatch(metas)
	s.ext.metas = metas[:0]
	s.sync(false)
	return s.send()
}

// guardBatch is guard, for a batch.
func (s *session) guardBatch(ctx context.Context, u *unit) error {
	s.out.hold(false)
	s.mu.Lock()
	s.unit.step = step{}
	s.unit.catch, s.unit.guarded = true, u
	s.mu.Unlock()
	s.appendBatch(u.metas)
	s.ext.metas = u.metas[:0] // like session.batch they are the unit's until it is settled, which precedes the next message
	s.sync(false)
	return s.send()
}

// largeBind passes on a Bind with large parameters, in pieces.
func (s *session) largeBind(ctx context.Context, size int) error {
	if err := s.cr.Fill(wire.ReadBuffer); err != nil {
		return err
	}
	head := s.cr.Peek()
	m := meta{typ: 'B'}
	if !s.describeMessage(&m, head[5:]) {
		return wire.ProtocolError("invalid message format")
	}
	s.ext.metas = append(s.ext.metas, m)
	if err := s.steps(ctx, 0); err != nil {
		return err
	}
	if s.ext.failed {
		return s.cr.Discard(size)
	}
	s.mu.Lock()
	s.queue.push(expect{op: 'B'})
	s.mu.Unlock()
	return s.relay(size)
}

// leaveBatch ends what was gathered, or sent, since the last Sync, before a Query or a FunctionCall that comes without one (asyncpg
// prepares a statement so). false: something failed, and the message of size bytes was skipped, as all are up to Sync.
func (s *session) leaveBatch(ctx context.Context, size int) (bool, error) {
	if len(s.ext.metas) > 0 {
		if err := s.steps(ctx, 'H'); err != nil {
			return false, err
		}
	}
	if s.ext.open && !s.ext.failed {
		switch {
		case s.ext.wrapped: // PostgreSQL would commit both together
			return false, wire.ProtocolError("unexpected Query or FunctionCall: Bind or Execute must be followed by Sync first")
		case s.copying():
			return false, wire.ProtocolError("unexpected Query or FunctionCall during COPY from stdin")
		}
		if err := s.syncAndWait(true); err != nil {
			return false, err
		}
		s.ext.failed = s.hasFailed()
	}
	if s.ext.failed {
		return false, s.cr.Discard(size)
	}
	s.ext = extended{metas: s.ext.metas[:0]}
	return true, nil
}
