package session

import (
	"cmp"
	"encoding/binary"
	"slices"
	"unicode/utf8"

	"mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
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

	// vetoes has the errors for statements that were refused after planning, for example because the node is not up to date, by index in stmts.
	vetoes map[int]*mtm.Error
	// script tracks the progress of a request whose statements are sent one at a time (plan.Stepwise). It is nil for other requests.
	script  *script
	finally []plan.Job

	// bare is true while the request is sent outside a transaction block, with no statement that is allowed to write.
	bare bool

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
	executed bool // for a Parse or Bind: the next Execute runs the same statement
	typ      byte
	at, n    int // the offset and length of the message in request.bytes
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
	// was is the statement to which the portal of a Bind was bound before, and stays bound if the Bind fails as a duplicate.
	was *backend.Prepared
}

// sent clears the gathered messages, statements and plans after they were sent to PostgreSQL. The request itself continues.
func (r *request) sent() {
	if cap(r.bytes) > 2*batchLimit {
		r.bytes = nil
	}
	clear(r.messages)
	clear(r.stmts)
	clear(r.plans)
	r.bytes, r.size, r.messages, r.stmts, r.plans, r.vetoes = r.bytes[:0], 0, r.messages[:0], r.stmts[:0], r.plans[:0], nil
}

// reset forgets the client's Query, or its messages up to a Sync, so that the next message begins a new request.
func (r *request) reset() {
	r.sent()
	r.begun, r.script, r.finally, r.apart, r.bare = false, nil, nil, false, false
}

// guarded reports whether only the read-only default keeps the next message from writing.
func (r *request) guarded() bool {
	if r.script != nil {
		return r.script.where == plan.Outside
	}
	return r.bare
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
			b, at := wire.Begin(nil, 'P')
			msg = wire.End(append(wire.CString(wire.CString(b, m.name), text), types...), at)
		}
		if m.prepared.Source != "" {
			m.prepared.ParameterTypes, m.prepared.Lexing = slices.Clone(types), pl.Settings.Lexing()
		}
	}
	m.n, r.bytes = len(msg), append(r.bytes, msg...)
	r.messages = append(r.messages, m)
	return true
}

// maxName is how many bytes of the name of a prepared statement or portal PostgreSQL compares.
const maxName = 63

// keyOf returns the part of a name that PostgreSQL compares. It cuts only ASCII, whose length no encoding changes.
func keyOf(name []byte) string {
	if len(name) > maxName && !slices.ContainsFunc(name[:maxName], func(b byte) bool { return b >= utf8.RuneSelf }) {
		name = name[:maxName]
	}
	return string(name)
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

// analyzesOthers reports whether a request that executes one statement also has PostgreSQL analyze another, which may run the checks of domains.
func (r *request) analyzesOthers() bool {
	run := r.messages[slices.IndexFunc(r.messages, func(m message) bool { return m.to > m.from })].prepared
	bind := slices.IndexFunc(r.messages, func(m message) bool { return m.typ == 'B' })
	defined := !slices.ContainsFunc(r.messages, func(m message) bool { return m.typ == 'P' })
	for _, m := range r.messages {
		switch {
		case m.prepared != nil && m.prepared != run:
			return true
		case m.typ == 'P':
			defined = true
		case m.typ == 'D' && m.traits&backend.OfStatement != 0 && (!defined || bind < 0 || m.name != r.messages[bind].source):
			return true
		}
	}
	return false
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

// names tracks the client's prepared statements and portals that exist in PostgreSQL, by name.
type names struct{ statements, portals map[string]*backend.Prepared }

func newNames() names { return names{map[string]*backend.Prepared{}, map[string]*backend.Prepared{}} }

// acknowledged records the success of a Parse, a Bind or a Close.
func (n names) acknowledged(e backend.Expect) {
	switch {
	case e.Owner != backend.Client:
	case e.Op == 'P':
		n.statements[e.Name] = e.Prepared
	case e.Op == 'C' && e.Traits&backend.OfStatement != 0:
		delete(n.statements, e.Name)
	}
}

// madeBy reports whether m is a Parse that has successfully created a named statement. A Parse that failed or was skipped leaves an earlier
// statement of that name unchanged.
func (n names) madeBy(m message) bool {
	return m.typ == 'P' && m.name != "" && n.statements[m.name] == m.prepared
}

// deallocated records that every named statement is gone.
func (n names) deallocated() {
	for name := range n.statements {
		if name != "" {
			delete(n.statements, name)
		}
	}
}

var (
	unknown = &backend.Prepared{Statement: plan.Unread}
	// noUnnamed refuses a Bind of the unnamed prepared statement when, from the client's point of view, there is none. PostgreSQL may still have one,
	// if the gateway handled the client's Query, which should have dropped it, in another way.
	noUnnamed = &backend.Prepared{Statement: plan.Refused(&mtm.Error{Code: codeNoStatement, Msg: "unnamed prepared statement does not exist"})}
)

// unparsed returns a placeholder for a statement name that no Parse has defined. SQL's PREPARE may have created the statement.
func unparsed(name string) *backend.Prepared {
	if name == "" {
		return noUnnamed
	}
	st := &statement.Statement{Kind: plan.Unread.Kind, Timing: statement.Prepared}
	st.Query = &statement.Query{Uses: []string{statement.QueryName(name)}}
	return &backend.Prepared{Statement: plan.Statement{Statement: st}}
}

// shadowed refuses a statement that may or may not have been replaced, unless it can run like any that SQL's PREPARE has made.
var shadowed = &backend.Prepared{Statement: plan.Refused(&mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "PREPARE has used the name of a statement that the driver prepared", Hint: "Give PREPARE another name.",
})}

// shadow marks those of earlier that are not nil as possibly replaced, if st is SQL's PREPARE. They are the statements known by its name.
func shadow(st plan.Statement, earlier ...*backend.Prepared) {
	for _, p := range earlier {
		if p != nil && st.Prepares != "" {
			p.Shadowed = true
		}
	}
}

// boundAs returns what a Bind of the statement name runs. p is the statement that a Parse has defined under that name, or nil.
func boundAs(name string, p *backend.Prepared, state *plan.State) *backend.Prepared {
	switch {
	case p == nil:
		return unparsed(name)
	case !p.Shadowed:
		return p
	case p.Kind != statement.Read && p.Kind != statement.Write:
		return shadowed
	}
	state.Prepares(p.Body) // the PREPARE may have failed
	return unparsed(name)
}

// Parsed returns the query that a Parse message has prepared under name, or nil if there is none.
func (s *Session) Parsed(name string) *statement.Query {
	if p := s.names.statements[name]; p != nil {
		return p.Query
	}
	return nil
}

// parsesApart reports whether the buffered messages only prepare statements, one of them another than bind's, which must be the first to run in its
// transaction. The gateway then ends theirs first, since what it runs to check them would count as the first.
func (s receiver) parsesApart(bind []byte) bool {
	r := &s.request
	if len(r.messages) == 0 || r.script != nil || s.plan.Status != plan.Idle {
		return false
	}
	_, rest, _ := wire.Cut(bind[5:])
	name, _, _ := wire.Cut(rest)
	source := keyOf(name)
	bound, others, analyzed := s.names.statements[source], false, false
	for _, m := range r.messages {
		switch {
		case m.typ == 'B', m.typ == 'E':
			return false
		case m.typ == 'C':
			continue
		case m.name != source:
			others = true
		case m.typ == 'P':
			bound, others = m.prepared, analyzed
		}
		analyzed = true
	}
	return others && bound != nil &&
		(bound.Kind == statement.Local || bound.MindsBlock() && !bound.Has(statement.BlockOnly) || s.plan.MayCommit(bound.Statement))
}

// runsApart reports whether the buffered messages end with the first Execute of a pipeline, and its statement depends on being outside a transaction
// block: PostgreSQL accepts VACUUM there, and refuses LOCK. The gateway then runs the statement by itself, as if a Sync followed.
func (n names) runsApart(r *request) bool {
	last := len(r.messages) - 1
	if last < 0 || r.script != nil || r.messages[last].typ != 'E' || slices.IndexFunc(r.messages, func(m message) bool { return m.typ == 'E' }) < last {
		return false
	}
	bound, source := false, ""
	for _, m := range slices.Backward(r.messages[:last]) {
		if !bound && m.typ == 'B' && m.name == r.messages[last].name {
			bound, source = true, m.source
		} else if bound && m.typ == 'P' && m.name == source {
			return r.mindsBlock(m.prepared)
		}
	}
	return bound && n.statements[source] != nil && r.mindsBlock(n.statements[source])
}

// mindsBlock reports whether p, the first statement that r executes, must run by itself. One such as ANALYZE may commit, which makes the rest of the
// pipeline writable if a domain's check has turned the read-only default off. Such a check runs for p's parameters, or for what follows the first Bind.
func (r *request) mindsBlock(p *backend.Prepared) bool {
	if p.Kind != statement.Local || p.MindsBlock() {
		return p.MindsBlock()
	}
	first := slices.IndexFunc(r.messages, func(m message) bool { return m.typ == 'B' })
	analyzes := func(m message) bool {
		return m.typ == 'B' || m.typ == 'P' || m.typ == 'D' && m.traits&backend.OfStatement != 0
	}
	return len(p.Types) > 0 || slices.ContainsFunc(r.messages[first+1:], analyzes)
}

// resolve finds out what each Execute of r runs, from the messages before it and from what was prepared earlier.
func (n names) resolve(r *request, owed []backend.Expect, state *plan.State) {
	var parsed map[string]*backend.Prepared
	note := func(name string, p *backend.Prepared) {
		if parsed == nil {
			parsed = make(map[string]*backend.Prepared, 1)
		}
		parsed[name] = p
	}
	for _, e := range owed {
		if e.Op == 'P' && e.Owner == backend.Client {
			note(e.Name, e.Prepared)
		}
	}
	for i := range r.messages {
		switch m := &r.messages[i]; m.typ {
		case 'P':
			note(m.name, m.prepared)
		case 'B':
			m.prepared, m.was = boundAs(m.source, cmp.Or(parsed[m.source], n.statements[m.source]), state), n.portals[m.name]
			n.portals[m.name] = m.prepared
		case 'E':
			m.prepared, m.from, m.to = cmp.Or(n.portals[m.name], unknown), len(r.stmts), len(r.stmts)+1
			r.stmts = append(r.stmts, m.prepared.Statement)
			shadow(m.prepared.Statement, parsed[m.prepared.Prepares], n.statements[m.prepared.Prepares])
			for j := i - 1; j >= 0 && r.messages[j].typ != 'E'; j-- {
				r.messages[j].executed = r.messages[j].prepared == m.prepared
			}
		}
	}
}

// sender groups the methods that queue the client's messages for PostgreSQL. Every run of a client's statement goes through them, including
// retries.
type sender struct{ *Session }

// sendAll sends messages, and enters next when the last of their bytes has been added.
func (s sender) sendAll(messages []message, next func()) {
	for i := range messages {
		if s.send(&messages[i]); messages[i].long {
			s.await(forRelay, func() { s.sendAll(messages[i+1:], next) })
			return
		}
	}
	s.then(next)
}

func (s sender) send(m *message) {
	r := &s.request
	e := backend.Expect{Op: m.typ, Owner: m.owner, Name: m.name, Traits: m.traits}
	stmts := r.stmts[m.from:m.to]
	s.noteBind(m)
	if len(stmts) > 0 {
		e.Traits |= s.runs(stmts)
	} else if m.prepared != nil && !m.executed && s.plan.Status != plan.Failed {
		s.plan.Readies(m.prepared.Statement)
	}
	if m.prepared != nil && isBrief(m.prepared.Statement) {
		e.Traits |= backend.Brief
	}
	switch owed := s.pg.Owed(); {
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
	} else if unrun := s.unrun(m); unrun != nil && r.guarded() && s.plan.MayLiftGuard(unrun.Statement) {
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

// unrun returns the statement that m has PostgreSQL analyze or bind, unless an Execute follows whose way allows for the code that this may run.
func (s sender) unrun(m *message) *backend.Prepared {
	switch {
	case m.typ == 'D' && m.traits&backend.OfStatement != 0:
		if slices.ContainsFunc(s.request.messages, func(p message) bool { return p.typ == 'P' && p.name == m.name && p.at < m.at }) {
			return nil
		}
		return cmp.Or(s.names.statements[m.name], unknown) // SQL's PREPARE may have made it
	case m.typ != 'E' && !m.executed, m.typ == 'B' && m.prepared != nil && m.prepared.Kind != statement.Read && len(m.prepared.Types) > 0:
		return m.prepared
	}
	return nil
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
	if len(stmts) == 1 && stmts[0].Kind != statement.CopyFrom && s.plan.Settings.Doubts(text, 1) {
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
