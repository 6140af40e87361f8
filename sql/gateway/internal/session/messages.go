package session

import (
	"encoding/binary"
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
	"mtm/sql/gateway/internal/wire"
)

// request holds the client's current request: a Query, a FunctionCall, or extended-protocol messages up to a Sync. Of a long pipeline, it holds
// only the part that is not yet sent to PostgreSQL.
type request struct {
	begun    bool
	form     plan.Form
	end      end
	bytes    []byte // the raw messages, except a Query
	size     int    // the size of a Query message, in bytes
	messages []message
	stmts    []plan.Statement // the statements that the messages run
	// plans say how the gateway will handle each statement in stmts, such as forwarding or refusing it. They are made before any statement has run.
	plans []plan.Plan

	// parsed has the statements of the Parse messages that PostgreSQL has not acknowledged, by name.
	parsed map[string]*backend.Prepared

	// vetoes has the errors for statements that were refused after planning, for example because the node is not up to date, by index in stmts.
	vetoes map[int]*mtm.Error
	// script tracks the progress of a request whose statements are sent one at a time (plan.Stepwise). It is nil for other requests.
	script  *script
	finally []plan.Job

	// hookedPortals has the portals that are bound to code with hooks, by name. hooks are those of the statement that was sent last.
	hookedPortals map[string]*hooked
	hooks         *procedure.Hooks
	// unhooked is the passing reason why a call has got no hooks. The client gets it only if the call tries to commit.
	unhooked *mtm.Error

	// underGuard is true while the request is sent outside a transaction block, with no statement that is allowed to write.
	underGuard bool

	// apart is true if the request is a pipeline's first statement, such as VACUUM, that must run outside a transaction block, or the Parse messages
	// before it. The gateway adds a Sync of its own, so the client gets no ReadyForQuery.
	apart bool
	// skipped is true after a pipeline's first statement, such as VACUUM, has run by itself and failed. The client's messages up to the next Sync are
	// then dropped, as PostgreSQL would do.
	skipped bool
}

// end says why the session stopped buffering a client's messages and began to run them, and so whether more of the same request may follow.
type end byte

const (
	atLimit end = 0   // a size limit was reached, and more messages follow
	atFlush end = 'H' // the client sent Flush, and waits for the responses so far
	atSync  end = 'S' // the request is complete, as after a Sync or a simple Query
)

// message describes one protocol message of the client, within a request.
type message struct {
	typ   byte
	at, n int // the offset and length of the message in request.bytes
	// long is true if the message is streamed: only its start is buffered, and the rest has yet to be read from the client.
	long     bool
	from, to int // the range of request.stmts that the message runs
	owner    backend.Owner
	traits   backend.Traits

	// name is the prepared statement of a Parse, or of a Close or Describe of a statement. For other messages, name is the portal.
	name string
	// source is the name of the prepared statement that a Bind binds.
	source string
	// prepared is the statement that a Parse defines, or that a Bind or Execute runs.
	prepared *backend.Prepared
	// analyzes is the statement that PostgreSQL may analyze for a Parse, Bind or Describe. next is the one that the next Execute runs, if any.
	analyzes, next *backend.Prepared
	// was is the statement to which the portal of a Bind was bound before, and stays bound if the Bind fails as a duplicate.
	was *backend.Prepared
	// hooked, if not nil, is what a Bind or Query runs when it is next sent.
	hooked *hooked
}

// sent clears the gathered messages, statements and plans after they were sent to PostgreSQL. The request itself continues.
func (r *request) sent() {
	if cap(r.bytes) > 2*batchLimit {
		r.bytes = nil
	}
	clear(r.messages)
	clear(r.stmts)
	clear(r.plans)
	clear(r.parsed)
	r.bytes, r.size, r.messages, r.stmts, r.plans, r.vetoes = r.bytes[:0], 0, r.messages[:0], r.stmts[:0], r.plans[:0], nil
}

// reset forgets the client's Query, or its messages up to a Sync, so that the next message begins a new request.
func (r *request) reset() {
	r.sent()
	r.begun, r.script, r.finally, r.apart, r.underGuard = false, nil, nil, false, false
	r.hookedPortals, r.hooks, r.unhooked = nil, nil, nil
}

// guarded reports whether only the read-only default keeps the next message from writing.
func (r *request) guarded() bool {
	if r.script != nil {
		return r.script.where == plan.Outside
	}
	return r.underGuard
}

// add parses an extended-protocol message, and appends it to the request. It returns false if the message is malformed.
func (r *request) add(msg []byte, pl *plan.Planner, split plan.Splitter) bool {
	m, body := message{typ: msg[0], at: len(r.bytes)}, msg[5:]
	if m.typ == 'C' || m.typ == 'D' {
		if len(body) == 0 {
			return false
		}
		if body[0] != 'P' {
			m.traits = backend.OfStatement
		}
		body = body[1:]
	}
	name, rest, ok := wire.Cut(body)
	second, types, hasSecond := wire.Cut(rest)
	switch m.name = keyOf(name); {
	case !ok, m.typ == 'E' && len(rest) < 4, m.typ == 'B' && !hasSecond, m.typ == 'P' && len(types) < 2:
		return false
	case m.typ == 'B':
		m.source = keyOf(second)
	case m.typ == 'P':
		var text string
		if m.prepared, text = prepare(string(second), types[2:], pl, split); text != string(second) {
			msg = wire.AppendTypedParse(nil, m.name, text, types)
		}
		if m.prepared.Source != "" {
			m.prepared.ParameterTypes, m.prepared.Lexing = slices.Clone(types), pl.Settings.Lexing()
		}
	}
	m.n, r.bytes = len(msg), append(r.bytes, msg...)
	r.messages = append(r.messages, m)
	return true
}

// firstUserOID is PostgreSQL's FirstNormalObjectId.
const firstUserOID = 16384

// prepare analyzes the SQL text of a Parse message. It returns the prepared statement, and the possibly rewritten text to send to PostgreSQL.
func prepare(text string, types []byte, pl *plan.Planner, split plan.Splitter) (*backend.Prepared, string) {
	var one [1]plan.Statement
	stmts, ok := pl.Read(one[:0], text, split)
	st := stmts[0]
	if len(stmts) > 1 { // PostgreSQL refuses several statements in one Parse
		if st = plan.Unread; stmts[0].Controls() {
			st = plan.Unreadable // it may find only one, if an earlier statement of the pipeline has changed how it reads the text
		}
	}
	if !ok || len(stmts) > 1 {
		return &backend.Prepared{Statement: st}, text
	}
	for ; len(types) >= 4; types = types[4:] {
		if oid := binary.BigEndian.Uint32(types); oid >= firstUserOID {
			st.Types = append(st.Types, oid)
		}
	}
	st.Writable = pl.NeedsReadWrite(st)
	text, position := patched(st.Source, 0, len(st.Source), pl.Patches(st))
	return &backend.Prepared{Statement: st.Kept(), Position: position}, text
}

// addUnread converts a Query that the lexer could not read into Parse, Bind, Describe and Execute, so that PostgreSQL refuses multiple statements.
// size is the length of the text with its terminator. text is nil if it is too long to buffer, and still in the input.
func (r *request) addUnread(text []byte, size int) {
	add := func(m message, b []byte) {
		m.at, m.n = len(r.bytes), len(b)
		r.bytes, r.messages = append(r.bytes, b...), append(r.messages, m)
	}
	parse := append(binary.BigEndian.AppendUint32([]byte{'P'}, uint32(4+1+size+2)), 0)
	add(message{typ: 'P', owner: backend.Exposed, long: text == nil}, append(parse, text...))
	// The two zero bytes before the Bind complete the Parse message: they are its count of parameter types.
	add(message{typ: 'B', owner: backend.Exposed}, wire.AppendBind([]byte{0, 0}, "", ""))
	add(message{typ: 'D', traits: backend.OfQuery}, wire.AppendDescribe(nil, 'P', ""))
	add(message{typ: 'E', to: 1}, wire.AppendExecute(nil, ""))
}

// closesFrom returns the index at which the request's trailing Close messages start, or the number of messages if there are none.
func (r *request) closesFrom() int {
	n := len(r.messages)
	for n > 0 && r.messages[n-1].typ == 'C' {
		n--
	}
	return n
}

// repeatable reports whether the messages can be sent again.
func (r *request) repeatable() bool {
	return len(r.bytes)+r.size <= batchLimit && !r.messages[0].long && !r.replaces()
}

// replaces reports whether the request uses an existing prepared statement, and then closes it or prepares another under its name. Such a request
// cannot be sent a second time.
func (r *request) replaces() bool {
	messages := r.messages[:r.closesFrom()]
	for i := range messages {
		name, sets, _ := messages[i].about()
		for j := 0; sets && j < i; j++ {
			if other, set, ok := messages[j].about(); ok && other == name {
				if sets = false; !set {
					return true
				}
			}
		}
	}
	return false
}

// about returns the name of the prepared statement that m refers to; ok is false if there is none. sets is true if m prepares or closes that
// statement.
func (m *message) about() (name string, sets, ok bool) {
	if m.typ == 'B' {
		return m.source, false, true
	}
	ok = m.typ == 'P' || m.traits&backend.OfStatement != 0
	return m.name, ok && m.typ != 'D', ok
}
