package gateway

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// unit is something that the client asked for and that can be done again: one Query, or a batch of extended messages up
// to its Sync. Its bytes are in session.batch.
type unit struct {
	stmts []*statement.Statement // what it executes
	text  string                 // of a Query
	metas []meta                 // of a batch
	ext   bool
	show  bool // it asks for what the guard would falsify
	fast  bool // one INSERT, UPDATE, DELETE or MERGE
	wrote bool // known to write
	again bool // it was sent before, and what it prepared is there

	locks     bool // it changes session-level advisory locks, which no rollback undoes
	temporary bool // the session was known to use temporary objects
	open      bool // PostgreSQL would not prepare it: its session holds it open
	bare      bool // the statement is run in a way that touches fewer temporary objects: see fallback

	lost    *mtm.Error // why it is repeated, if it lost a conflict
	waits   int        // repetitions that followed the end of a winner, and do not count
	awaited awaitedWinner
}

func (u *unit) markWrote() {
	for _, st := range u.stmts {
		if st != nil && st.Kind == statement.Read {
			st.MarkWrote()
		}
	}
}

// query deals with a simple Query.
func (s *session) query(ctx context.Context, size int) error {
	if ok, err := s.leaveBatch(ctx, size); err != nil || !ok {
		return err
	}
	if err := s.settle(ctx); err != nil {
		return err
	}
	s.out.newUnit()
	s.srv.count.statements.Add(1)
	if size > statement.MaxText+6 {
		return s.longQuery(ctx, size)
	}
	var err error
	if s.batch, err = s.cr.AppendTo(s.batch[:0], size); err != nil {
		return err
	}
	body, _, ok := wire.Cut(s.batch[5:])
	if !ok {
		return wire.ProtocolError("invalid string in message")
	}
	text := string(body)
	s.mu.Lock()
	delete(s.stmts.byName, "") // as PostgreSQL does
	s.mu.Unlock()
	if call := s.initCall(text); call != nil {
		if e := s.runInit(ctx, call); e != nil {
			return s.refuse(e)
		}
		text = initClusterResult
		s.batch = wire.AppendQuery(s.batch[:0], text)
	}
	stmts, ok := s.split(text)
	if !ok {
		if bare, control := statement.Control(text); control {
			if stmts, ok = s.split(bare); bare != "" && ok {
				text = bare
				s.batch = wire.AppendQuery(s.batch[:0], text)
			} else if s.status() != 'E' {
				return s.refuse(errUnreadable())
			}
		}
	}
	s.queried = stmts
	s.hideOurs(stmts, text)
	switch {
	case !ok:
		return s.unknownQuery(ctx, text)
	case len(stmts) == 0:
		return s.forward(false)
	case len(stmts) == 1:
		return s.single(ctx, stmts[0], text)
	default:
		return s.many(ctx, stmts, text)
	}
}

// split asks the lexer, unless it would read the text otherwise than PostgreSQL does.
func (s *session) split(text string) ([]*statement.Statement, bool) {
	if s.misread(text) {
		return nil, false
	}
	stmts, ok := s.srv.cache.Split(text)
	s.noteIsolation(stmts, text)
	for _, st := range stmts {
		if st.Has(statement.ChecksClient) {
			s.watchHangUp()
		}
		if st.Timing == statement.Stored && st.Kind == statement.Session { // PREPARE, which an EXECUTE in the same unit may run
			remember(&s.stmts.code, st.Body)
		}
	}
	return stmts, ok
}

// misread reports whether the lexer may read a text otherwise than PostgreSQL does.
func (s *session) misread(text string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return (!s.params.lexSafe || !plainEncoding(s.params.encoding)) && strings.IndexByte(text, '\\') >= 0
}

// single deals with a Query of one statement.
func (s *session) single(ctx context.Context, st *statement.Statement, text string) error {
	tx := s.status()
	if e := s.untold(st); e != nil {
		return s.tellDoom(st, e)
	}
	if tx == 'E' {
		if done, err := s.chainFailed(st); err != nil {
			return err
		} else if done {
			s.out.release(wire.AppendReady(nil, s.status()))
			return nil
		}
		return s.forwardAs(expect{op: 'Q', brief: isBrief(st.Kind)})
	}
	if e := s.refusal(ctx, st, tx); e != nil {
		return s.refuse(e)
	}
	if st.Kind == statement.FinishPrepared || st.Kind == statement.PrepareTx && tx == 'T' {
		return s.aboutUser(ctx, st)
	}
	if tx == 'I' && st.Kind == statement.PrepareTx {
		return s.forward(false)
	}
	s.markWriters(tx, st)
	u := &unit{stmts: []*statement.Statement{st}, text: text}
	switch st.Kind {
	case statement.Begin:
		if tx == 'I' && !st.SaysReadOnly() {
			if e := s.yield(ctx); e != nil {
				return s.refuse(e)
			}
		}
		return s.beginBlock(st, text)
	case statement.Commit:
		if tx == 'I' {
			return s.forward(false)
		}
		return s.commitQuery(ctx, st)
	case statement.Rollback, statement.Savepoint: // outside of a block PostgreSQL warns or refuses by itself
		s.noteChain(st, tx)
		return s.forwardAs(expect{op: 'Q', read: true, brief: isBrief(st.Kind)})
	case statement.Session:
		s.noteSet(st)
		if st.Has(statement.ShowsReadOnly) {
			return s.aboutReadOnly(ctx, u, tx)
		}
		return s.forward(true)
	case statement.Local:
		if st.Has(statement.Unguarded) && tx == 'I' && !s.readOnly.current {
			return s.unguarded(ctx, u)
		}
		if s.analyzesAlone(st, tx) {
			return s.analyzeQuery(ctx)
		}
		if s.reindexes(st, tx) {
			return s.reindexQuery(ctx, text)
		}
		return s.forward(false)
	case statement.Read:
		if st.Has(statement.ShowsPrepared) {
			s.hidePrepared()
		}
		if st.Has(statement.ShowsReadOnly) {
			u.show = !s.readOnly.current
		} else if tx == 'T' && !locksTables(st) {
			return s.forward(true)
		} else if tx != 'T' && !st.Wrote() {
			return s.guard(u)
		}
	}
	if tx == 'T' {
		return s.inBlock(ctx, u)
	}
	if st.Has(statement.Concurrently) {
		return s.ddlQuery(ctx, u)
	}
	u.fast, u.wrote = st.Has(statement.PlainDML) && st.Kind == statement.Write && !s.readOnly.current, st.Kind == statement.Write
	return s.runWrapped(ctx, u)
}

// guard runs a read as it is. What it answers is held back until it is long or complete: if it turns out to write, it is
// run again in a block.
func (s *session) guard(u *unit) error {
	if len(s.batch) > batchLimit {
		return s.runWrapped(context.Background(), u)
	}
	s.out.hold(false)
	s.mu.Lock()
	s.unit.step = step{}
	s.unit.catch, s.unit.guarded = true, u
	s.mu.Unlock()
	s.appendUnit(u)
	return s.send()
}

// beginBlock opens a block that may write, unless the client says otherwise.
func (s *session) beginBlock(st *statement.Statement, text string) error {
	s.mu.Lock()
	tx := s.tx.status
	if tx == 'I' {
		s.tx.block = block{}
	}
	s.tx.block.readOnly = tx == 'I' && st.SaysReadOnly() // in a block it warns, but does what it says of modes
	s.mu.Unlock()
	s.commit.serial.begun = tx == 'I'
	if tx == 'I' && !st.Has(statement.AccessMode) && !s.readOnly.current {
		s.batch = wire.AppendQuery(s.batch[:0], writable(st, text))
	}
	return s.forwardAs(expect{op: 'Q', read: true, brief: true})
}

// writable is the text of a BEGIN, with READ WRITE said.
func writable(st *statement.Statement, text string) string {
	return text[:st.End] + " READ WRITE" + text[st.End:]
}

// inBlock runs a statement in the client's own block.
func (s *session) inBlock(ctx context.Context, u *unit) error {
	st := u.stmts[0]
	ddl := st.Kind == statement.DDL
	ours := ddl || u.show || locksTables(st) // a Query behind them is skipped if one fails, and its ReadyForQuery with it
	s.clearStep()
	s.lockTables(ctx, st)
	s.inPipeline(func() {
		if u.show {
			s.inject(injShowOff, roleOurs)
		}
		if ddl {
			s.beforeDDL(st, ddlText(st, u.text))
		}
	})
	s.mu.Lock()
	if st.Kind == statement.CopyFrom || st.Kind == statement.Write {
		s.tx.block.ran = true
	}
	s.mu.Unlock()
	s.appendQuery(s.batch, u.stmts, expect{op: 'Q', quiet: ours, read: st.Kind == statement.Read})
	if ddl {
		s.inPipeline(func() { s.afterDDL(st) })
	}
	if ours {
		s.sync(false)
	}
	return s.send()
}

// many deals with a Query of several statements. Without transaction control and DDL they go to PostgreSQL in one piece,
// which runs them as one transaction; else in pieces, one after the other.
func (s *session) many(ctx context.Context, stmts []*statement.Statement, text string) error {
	tx := s.status()
	if e := s.untold(stmts[0]); e != nil {
		return s.tellDoom(stmts[0], e)
	}
	s.markWriters(tx, stmts...)
	failed := tx == 'E'
	for _, st := range stmts { // before any of them runs
		if failed = failed && !st.EndsBlock() && st.Kind != statement.Rollback && st.Kind != statement.Savepoint; !failed {
			if e := s.refusal(ctx, st, 'T'); e != nil {
				return s.refuse(e)
			}
		}
	}
	u := &unit{stmts: stmts, text: text}
	reads := true
	for _, st := range stmts {
		if st.Kind == statement.Session {
			s.noteSet(st)
		}
		if locksTables(st) && (tx != 'I' || st.Kind == statement.Read) {
			return s.pieces(ctx, stmts, text)
		}
		switch st.Kind {
		case statement.Read, statement.Session:
			reads = reads && !st.Wrote() && !st.Unguards() && !st.Has(statement.Lasting)
		case statement.Write, statement.CopyFrom, statement.TempDDL, statement.Unknown, statement.Local:
			reads = false
		default:
			return s.pieces(ctx, stmts, text)
		}
		u.show = u.show || st.Has(statement.ShowsReadOnly) && !s.readOnly.current && (st.Kind == statement.Read || st.Has(statement.Show))
	}
	if tx == 'T' && u.show {
		return s.pieces(ctx, stmts, text)
	}
	defer s.noteDefaults(stmts, text)
	switch {
	case tx != 'I':
		s.mu.Lock()
		s.tx.block.ran = true
		s.mu.Unlock()
		return s.forward(false)
	case reads && !u.show:
		return s.guard(u)
	}
	return s.runWrapped(ctx, u)
}

// unknownQuery runs a text that the lexer does not understand. It may hold several statements, a COMMIT among them, so
// it goes as one prepared statement: PostgreSQL refuses several there.
func (s *session) unknownQuery(ctx context.Context, text string) error {
	if e := s.untold(nil); e != nil {
		return s.refuse(e)
	}
	if e := s.admit(ctx, true); e != nil {
		return s.refuse(e)
	}
	if e := errUnread(text); e != nil {
		return s.refuse(e)
	}
	s.setBlock(false)
	st := &statement.Statement{Kind: statement.Unknown, End: len(text)}
	u := &unit{stmts: []*statement.Statement{st}, text: text}
	// Replayable like a batch, but the answers to Parse and Bind are not for the client.
	s.batch = wire.AppendParse(s.batch[:0], "", text)
	at := []int{0, len(s.batch)}
	s.batch = wire.AppendBind(s.batch, "", "")
	at = append(at, len(s.batch))
	s.batch = wire.AppendDescribe(s.batch, 'P', "")
	at = append(at, len(s.batch))
	s.batch = wire.AppendExecute(s.batch, "")
	at = append(at, len(s.batch))
	for i, typ := range []byte("PBDE") {
		u.metas = append(u.metas, meta{typ: typ, off: at[i], n: at[i+1] - at[i], silent: typ != 'E' && typ != 'D', simple: true})
	}
	u.ext = true
	if s.status() == 'I' {
		return s.runWrapped(ctx, u)
	}
	s.resetStep(false)
	s.appendBatch(u.metas)
	s.sync(false)
	return s.send()
}

// longQuery runs a Query that is too long for the lexer: as one prepared statement, its text streamed through. It is not
// tried again.
func (s *session) longQuery(ctx context.Context, size int) error {
	e := s.untold(nil)
	if err := s.cr.Fill(wire.ReadBuffer); err != nil {
		return err
	}
	if _, control := statement.Control(string(s.cr.Peek()[5:])); e == nil && control && s.status() != 'E' {
		e = errUnreadable()
	}
	if e == nil {
		e = s.admit(ctx, true)
	}
	if e != nil {
		if err := s.cr.Discard(size); err != nil {
			return err
		}
		return s.refuse(e)
	}
	s.setBlock(false)
	wrap := s.status() == 'I'
	s.resetStep(wrap)
	if wrap {
		s.out.hold(true)
		s.injectBegin()
	}
	if err := s.cr.Discard(5); err != nil {
		return err
	}
	text := size - 5
	s.toBackend = append(s.toBackend, 'P')
	s.toBackend = binary.BigEndian.AppendUint32(s.toBackend, uint32(4+1+text+2))
	s.toBackend = append(s.toBackend, 0) // the unnamed statement
	s.mu.Lock()
	delete(s.stmts.byName, "")
	s.tx.block.ran, s.tx.block.reach.may = true, true
	s.queue.push(expect{op: 'P', role: roleOurs, inj: injCount, his: true}, expect{op: 'B', role: roleOurs, his: true}, expect{op: 'D', quiet: true},
		expect{op: 'E'})
	s.mu.Unlock()
	if err := s.relay(text); err != nil {
		return err
	}
	s.toBackend = append(s.toBackend, 0, 0) // no parameter types
	s.toBackend = wire.AppendBind(s.toBackend, "", "")
	s.toBackend = wire.AppendDescribe(s.toBackend, 'P', "")
	s.toBackend = wire.AppendExecute(s.toBackend, "")
	s.sync(wrap)
	if err := s.send(); err != nil || !wrap {
		return err
	}
	if err := s.waitReady(); err != nil {
		return err
	}
	once := s.srv.conf.RetryAutocommit + 1
	_, err := s.conclude(ctx, &unit{stmts: []*statement.Statement{nil}}, s.takeStep(), false, now(), once)
	return err
}

func asErrorOrNil(err error) *mtm.Error {
	if err == nil {
		return nil
	}
	return asError(err)
}

func quoteByte(b byte) string { return fmt.Sprint(b) }

// hidePrepared closes the prepared statements of ours, so that the client does not see them.
func (s *session) hidePrepared() {
	s.mu.Lock()
	for _, name := range append(injectedName[:], ownText) {
		s.toBackend = wire.AppendClose(s.toBackend, 'S', name)
		s.queue.push(expect{op: 'C', role: roleOurs})
	}
	s.stmts.forgetInjected()
	s.mu.Unlock()
	s.sync(true)
}
