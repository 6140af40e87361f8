package gateway

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
)

// answers is PostgreSQL's goroutine: it reads what PostgreSQL says until the connection ends, gives the client what is
// his, and notes the rest for the client's goroutine.
func (s *session) answers() error {
	for {
		if s.br.Buffered() < 5 {
			s.out.flushOut()
		}
		typ, size, err := s.br.Header()
		if err != nil {
			return err
		}
		if s.br.Buffered() < size {
			s.out.flushOut()
		}
		if !wire.Fits(size) {
			err = s.large(typ, size)
		} else {
			var msg []byte
			if msg, err = s.br.Take(size); err == nil {
				err = s.answer(typ, msg)
			}
		}
		if err != nil {
			return err
		}
	}
}

// ended tells the client's goroutine that PostgreSQL's is no more.
func (s *session) ended(err error) {
	s.mu.Lock()
	s.queue.dead = err
	s.wake()
	s.cond.Broadcast()
	s.mu.Unlock()
}

// front is the answer that is owed next.
func (s *session) front() (e expect, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queue.owed() == 0 {
		return e, false
	}
	return s.queue.pending()[0], true
}

// large deals with a message that does not fit the buffer. The client's data passes in pieces; anything else is looked at whole,
// up to the length that PostgreSQL can send.
func (s *session) large(typ byte, size int) error {
	e, ok := s.front()
	if data := typ == 'D' || typ == 'd' || typ == 'V'; !data || !ok || e.role != roleClient {
		msg, err := s.br.AppendTo(make([]byte, 0, size), size)
		if err != nil {
			return err
		}
		return s.answer(typ, msg)
	}
	for size > 0 {
		if s.br.Buffered() == 0 {
			s.out.flushOut()
		}
		p, err := s.br.Piece(size)
		if err != nil {
			return err
		}
		size -= len(p)
		s.out.emit(p)
	}
	return nil
}

// finish1 takes the first answer off the queue: it is complete.
func (s *session) finish1() {
	s.mu.Lock()
	s.queue.pop()
	if s.queue.owed() == 0 {
		s.cond.Broadcast()
	}
	s.mu.Unlock()
}

// answer deals with one message of PostgreSQL.
func (s *session) answer(typ byte, msg []byte) error {
	s.advisoryAnswer(typ, msg)
	switch typ {
	case 'N', 'A':
		if typ == 'N' && (s.advisoryMessage(msg[5:]) || s.asks(msg[5:]) || s.tellsToken(msg)) {
			return nil
		}
		if typ == 'A' {
			s.noteHeard(msg[5:])
			s.out.emitAside(msg)
			return nil
		}
		s.out.emitNotice(msg)
		return nil
	case 'S':
		s.parameter(msg)
		return nil
	}
	e, ok := s.front()
	if !ok {
		if typ == 'E' { // PostgreSQL hangs up, or this is late, behind the client's Flush
			s.failed(expect{op: 'E'}, msg)
			return nil
		}
		return fmt.Errorf("unexpected message %q from PostgreSQL", typ)
	}
	visible := e.role == roleClient
	switch typ {
	case 'D':
		if e.role == roleAsk || e.role == roleDDLEnd || e.role == roleRows {
			s.note(msg, e.role == roleRows)
		}
	case 'd', 't', 'c', 'V':
	case 'T', 'n':
		if e.op == 'D' {
			defer s.finish1()
			visible = visible && !(typ == 'n' && e.quiet)
		}
	case '1', '2', '3':
		s.acknowledged(e)
		return s.pass(visible, msg)
	case 's':
		s.completed(e, "")
		return s.pass(visible, msg)
	case 'C', 'I':
		if visible {
			s.out.holdComplete(len(msg))
		}
		s.completed(e, strings.TrimRight(string(msg[5:]), "\x00"))
		return s.pass(visible, msg)
	case 'G', 'W':
		if visible {
			s.out.emit(msg)
			s.out.spill()
		}
		s.mu.Lock()
		s.queue.mode, s.conflict.stalled = backendCopyIn, time.Time{}
		s.cond.Broadcast()
		s.mu.Unlock()
		return nil
	case 'H':
	case 'E':
		s.failed(e, msg)
		return nil
	case 'Z':
		return s.ready(msg)
	default:
		return fmt.Errorf("unknown message type %q from PostgreSQL", typ)
	}
	return s.pass(visible, msg)
}

func (s *session) pass(visible bool, msg []byte) error {
	if visible {
		s.out.emit(msg)
	}
	return nil
}

// note keeps the first column of a row of roleAsk; more: behind what is kept already.
func (s *session) note(msg []byte, more bool) {
	value := ""
	if len(msg) >= 11 {
		n := int(int32(uint32(msg[7])<<24 | uint32(msg[8])<<16 | uint32(msg[9])<<8 | uint32(msg[10])))
		if n > 0 && len(msg) >= 11+n {
			value = string(msg[11 : 11+n])
		}
	}
	s.mu.Lock()
	if more {
		value = s.unit.step.value + " " + value
	}
	s.unit.step.value = value
	s.mu.Unlock()
}

// acknowledged: ParseComplete, BindComplete, CloseComplete.
func (s *session) acknowledged(e expect) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue.pop()
	switch {
	case e.op == 'P' && e.role == roleClient:
		s.stmts.byName[e.name] = e.parse
	case e.op == 'C' && e.role == roleClient && e.read: // a statement, not a portal
		delete(s.stmts.byName, e.name)
	}
	if s.queue.owed() == 0 {
		s.cond.Broadcast()
	}
}

// completed: a statement ended well, or is suspended (its tag is then empty).
func (s *session) completed(e expect, tag string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue.endCopy()
	if e.op != 'Q' {
		s.queue.pop()
	}
	s.tx.completed(e, tag)
	s.unit.step.over = e.role != roleClient && (tag == "COMMIT" || tag == "PREPARE TRANSACTION")
	switch e.role {
	case roleClient:
		s.unit.step.done = true
		s.noteListen(tag)
		s.unit.analyses.noteTag(tag)
		s.tx.noteTag(e, tag)
		if tag == "DISCARD ALL" || tag == "DEALLOCATE ALL" {
			s.stmts.forgetNamed()
		}
	case rolePrepare:
		s.unit.step.prepare = tag == "PREPARE TRANSACTION"
	case roleTag:
		s.unit.step.value = tag
	case roleDDLEnd:
		switch s.unit.step.value {
		case "temporary":
			s.tx.temporary, s.tx.block.temporary = true, true
		case "nothing":
		default:
			s.tx.block.ddl = true
		}
		s.unit.step.value = ""
	}
	if s.queue.owed() == 0 { // nobody waits for one statement among several
		s.cond.Broadcast()
	}
}

// ready: ReadyForQuery ends the answer to a Query or a Sync. What it gives the client is in his buffer before anybody
// can know of it: the next unit may hold its own output back.
func (s *session) ready(msg []byte) error {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.queue.popReady(&s.stmts)
	if !ok {
		return fmt.Errorf("unexpected ReadyForQuery from PostgreSQL")
	}
	s.tx.ready(msg[5])
	s.queue.mode = backendNormal
	if s.tx.status == 'I' {
		s.conflict.endTransaction()
		clear(s.stmts.portals)
	}
	s.cond.Broadcast()
	if s.unit.guarded != nil && s.queue.syncs == 0 {
		if s.unit.step.err != nil && !s.unit.step.shown && s.unit.step.err.Code == mtm.CodeReadOnly {
			s.unit.repeat = true
			s.wake()
			return nil
		}
		if !s.unit.step.shown {
			s.out.add(s.unit.step.raw)
		}
		s.unit.guarded, s.unit.catch = nil, false
		s.out.endHold()
	}
	if s.conflict.cause != nil && s.tx.status == 'T' && !e.quiet && s.queue.syncs == 0 {
		s.conflict.rollbackDue = true // the cancel came too late for the statement
	}
	if s.conflict.rollbackDue || s.wakeup.onDone && s.queue.syncs == 0 || s.listens.stale && s.tx.status == 'I' || s.tx.tables.stale {
		s.wake()
	}
	s.wakeIfDrained()
	if s.unit.analyses.ran && s.tx.status == 'I' {
		s.wake()
	}
	if e.skipped && !s.unit.step.shown {
		s.out.add(s.unit.step.raw)
	}
	if !e.quiet {
		s.out.add(msg)
	}
	return nil
}

// parameter: a setting that PostgreSQL reports has a new value. The guard's is ours alone.
func (s *session) parameter(msg []byte) {
	name, rest, _ := wire.Cut(msg[5:])
	value, _, _ := wire.Cut(rest)
	switch string(name) {
	case "default_transaction_read_only":
		s.mu.Lock()
		s.params.guardOff = string(value) == "off"
		s.mu.Unlock()
		return
	case "standard_conforming_strings":
		s.mu.Lock()
		s.params.lexSafe = string(value) == "on"
		s.mu.Unlock()
	case "server_version":
		s.mu.Lock()
		s.params.strictReadOnly = !bytes.HasPrefix(value, []byte("15"))
		s.mu.Unlock()
	case "client_encoding":
		s.mu.Lock()
		s.params.encoding = string(value)
		s.mu.Unlock()
	}
	s.out.emitAside(msg)
}

// plainEncoding reports whether, in texts of this encoding, a byte below 128 always is the ASCII character.
func plainEncoding(name string) bool {
	switch name {
	case "BIG5", "GB18030", "GBK", "JOHAB", "SJIS", "SHIFT_JIS_2004", "UHC":
		return false
	}
	return true
}

// tellsToken: what PostgreSQL logs, and its client asked to see (client_min_messages), can show the parameters of a statement of ours,
// a token among them; so can its plan (debug_print_plan), where the token is spelled otherwise.
func (s *session) tellsToken(msg []byte) bool {
	if bytes.Contains(msg, []byte(mtm.TokenPrefix)) {
		return true
	}
	e, ok := s.front()
	severity := wire.Field(msg[5:], 'V')
	return ok && e.role != roleClient && (severity == "LOG" || strings.HasPrefix(severity, "DEBUG"))
}
