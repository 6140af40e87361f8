// Package backend is the gateway's end of a session's connection to PostgreSQL: the messages that are to be sent, and the responses that
// are still expected for them. It performs no I/O.
//
// The gateway sends its own statements by the extended protocol, with reserved statement and portal names. These statements therefore do not
// replace the client's unnamed statement and portal, do not show in its pg_stat_activity, and do not shift the positions in its errors.
package backend

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Owner says who receives PostgreSQL's response to a message: the client or the gateway.
type Owner uint8

// The possible receivers of PostgreSQL's response to a message.
const (
	Client Owner = iota
	// Exposed marks a message that the gateway sends among the client's. The gateway consumes a successful response, but an error goes to the client,
	// because PostgreSQL skips the client's messages after it.
	Exposed
	Gateway
)

// Expect describes one response that PostgreSQL has yet to send. PostgreSQL's ReadyForQuery is never forwarded to the client.
type Expect struct {
	Op    byte // the type of the message that was sent
	Owner Owner
	// Name is the prepared statement that a Parse or a Close of a statement refers to. For other messages, Name is the portal.
	Name string

	// Traits describe the client's message, for example that it only reads. Traits, Prepared and Position are unset for the gateway's messages.
	Traits Traits
	// Prepared is the statement that a Parse defines or, for a Bind, the statement to which the portal was bound before.
	Prepared *Prepared
	// Position, if not nil, maps an error's position in the rewritten SQL back to the text that the client sent.
	Position func(int) int

	// Flags say how to run one of the gateway's own SQL statements, for example without forwarding its notices, and Note receives the first column of
	// its result. Both are unset for the client's messages.
	Flags plan.StepFlags
	Note  func(*plan.State, string)
	// Err, if not nil, replaces the error that PostgreSQL returns for this message.
	Err *mtm.Error
}

// EndsWithReady reports whether PostgreSQL ends this response with a ReadyForQuery, as it does for a Query, a Sync and a FunctionCall.
func (e *Expect) EndsWithReady() bool { return e.Op == 'Q' || e.Op == 'S' || e.Op == 'F' }

// Traits are flags that describe a message of the client.
type Traits uint8

// The flags that a client's message can have.
const (
	// Reads marks a statement whose text shows no write. COPY TO needs the flag, because its command tag is the same as that of COPY FROM.
	Reads Traits = 1 << iota
	// Chains marks a COMMIT AND CHAIN, so that the gateway knows that a transaction block is still open after the command tag COMMIT.
	Chains
	// Brief marks BEGIN and ROLLBACK, which the gateway does not cancel to abort a transaction: they never wait for a lock, and client drivers close
	// the connection if one fails.
	Brief
	// OfQuery marks a Describe that the gateway sends for a simple Query. Its NoData response is not forwarded to the client.
	OfQuery
	// OfStatement marks a Close or Describe of a prepared statement, as opposed to a portal.
	OfStatement
)

// Prepared is a prepared statement of the client.
type Prepared struct {
	plan.Statement
	Position func(int) int
	// ParameterTypes is the end of the Parse message, if the statement's text is kept.
	ParameterTypes []byte
	Lexing         plan.Lexing // at the time of the Parse
	// Shadowed is true once SQL's PREPARE has used the statement's name, which it can after a DEALLOCATE.
	Shadowed bool
}

// Mode says how PostgreSQL treats the messages that it receives.
type Mode uint8

// The ways in which PostgreSQL treats incoming messages. In mode Normal, it executes them.
const (
	Normal   Mode = iota
	Skipping      // after an error, PostgreSQL discards messages up to the next Sync
	CopyIn        // PostgreSQL expects CopyData
)

// Line buffers the outgoing messages of one connection to PostgreSQL, and queues the responses that are expected. The zero value is ready to use.
type Line struct {
	Mode Mode

	out []byte
	// released is the number of bytes at the start of the output buffer that may be written to PostgreSQL now. Later bytes are still being collected.
	released int
	// unsynced is true if extended-protocol messages were added since the last message that PostgreSQL answers with ReadyForQuery.
	unsynced bool
	bare     bool // see bare.go

	queue []Expect
	head  int
	syncs int // the number of ReadyForQuery messages that are outstanding

	// own has the names of the gateway's prepared statements. The value is false if a statement must be prepared again before its next use.
	own map[string]bool
}

// The names that the gateway reserves for its own portal and prepared statements.
const (
	// ownPortal is the portal in which the gateway runs its own statements. A Close follows each Execute. An error that arrives after the
	// CommandComplete then takes the place of the CloseComplete, and is not attributed to the next statement.
	ownPortal = "_mtm_portal"
	once      = "_mtm_once"
	// Missing names a prepared statement that never exists. The gateway raises its own errors by binding this name. PostgreSQL then fails the
	// transaction and skips messages up to Sync by itself, so the gateway need not emulate either.
	Missing = "_mtm_error"
)

// Add appends a message, or the start of a long one, to the output, and queues e as its expected response.
func (l *Line) Add(msg []byte, e Expect) {
	if e.Op == 'P' && l.own[e.Name] { // the client replaces a statement of the gateway's
		l.own[e.Name] = false
	}
	l.out = append(l.out, msg...)
	l.push(e)
}

// AddBytes appends bytes for which no separate response is expected, such as the rest of a long message.
func (l *Line) AddBytes(b []byte) { l.out = append(l.out, b...) }

// AddQuery appends a simple Query message, and queues e as its expected response.
func (l *Line) AddQuery(text string, e Expect) {
	l.Enclose()
	l.out = wire.AppendQuery(l.out, text)
	l.push(e)
}

// AddSingle is like AddQuery, but uses the extended protocol, in which PostgreSQL refuses a text with several statements. A Sync must follow.
func (l *Line) AddSingle(text string, e Expect) {
	hidden := Expect{Op: 'P', Owner: Exposed, Flags: plan.UsersCode, Traits: e.Traits & Brief, Position: e.Position}
	l.Add(wire.AppendParse(nil, "", text), hidden)
	hidden.Op = 'B'
	l.Add(wire.AppendBind(nil, "", ""), hidden)
	l.Add(wire.AppendDescribe(nil, 'P', ""), Expect{Op: 'D', Owner: e.Owner, Traits: OfQuery | hidden.Traits})
	e.Op = 'E'
	l.Add(wire.AppendExecute(nil, ""), e)
	l.AddClosePortal("", Exposed) // a Query leaves neither behind
	l.AddClose("", Exposed)
}

// standIn is what PostgreSQL holds in place of a client's prepared COMMIT or PREPARE TRANSACTION, which SQL's EXECUTE could otherwise run unseen,
// even in a function. Like them, it can be parsed and bound in a failed block; but to run it is an error.
const standIn = `ROLLBACK TO "mtm: only Bind and Execute can run a prepared COMMIT"`

// AddStandIn appends the client's Parse e of text, which may commit; types is the end of that message. PostgreSQL checks the syntax of text,
// but keeps standIn.
func (l *Line) AddStandIn(text string, types []byte, e Expect) {
	l.AddClose(once, Exposed)
	l.Add(wire.AppendParse(nil, once, text), Expect{Op: 'P', Owner: Exposed, Prepared: e.Prepared})
	l.AddClose(once, Exposed)
	l.Add(wire.AppendTypedParse(nil, e.Name, standIn, types), e)
}

// AddSyntaxCheck has PostgreSQL parse text, and forget it. The client gets none of the parser's notices.
func (l *Line) AddSyntaxCheck(text string) {
	l.AddClose(once, Gateway)
	l.Add(wire.AppendParse(nil, once, text), Expect{Op: 'P', Owner: Gateway, Flags: plan.Silent})
	l.AddClose(once, Gateway)
}

// AddCommit appends the client's Execute e of a portal that holds standIn. It runs text instead.
func (l *Line) AddCommit(text string, e Expect) {
	l.Add(wire.AppendDescribe(nil, 'P', e.Name), Expect{Op: 'D', Owner: Exposed}) // fails if the portal is gone
	l.AddClose(once, Exposed)
	l.Add(wire.AppendParse(nil, once, text), Expect{Op: 'P', Owner: Exposed})
	l.Add(wire.AppendBind(nil, "", once), Expect{Op: 'B', Owner: Exposed})
	l.AddClose(once, Exposed)
	l.Add(wire.AppendExecute(nil, ""), e)
}

func (l *Line) push(e Expect) {
	if l.unsynced = !e.EndsWithReady(); !l.unsynced {
		l.syncs++
	}
	l.queue = append(l.queue, e)
}

// AddStep appends the messages that run one of the gateway's own statements. It prepares the statement first if necessary.
func (l *Line) AddStep(step plan.Step, owner Owner) {
	if step.Flags&plan.Deallocate != 0 {
		for name := range l.own {
			l.AddClose(name, owner)
		}
		clear(l.own)
		return
	}
	if l.bare && step.Flags&(plan.Ends|plan.Commits|plan.Token|plan.ParseOnly) == 0 {
		l.addAtBind(step, owner)
		return
	}
	l.Enclose()
	name := step.Name
	if name == "" {
		name = once
	}
	if !l.own[name] {
		if l.own == nil {
			l.own = map[string]bool{}
		}
		l.own[name] = name != once && step.Flags&plan.Commits == 0
		l.AddClose(name, owner)
		l.out = wire.AppendParse(l.out, name, step.Text)
		l.push(Expect{Op: 'P', Owner: owner, Name: name})
	}
	if step.Flags&plan.ParseOnly != 0 {
		return
	}
	portal := ownPortal
	if step.Flags&plan.Ends != 0 {
		// A statement such as ROLLBACK may follow a failed one, whose Close PostgreSQL skipped. Binding the gateway's named portal would then fail as
		// a duplicate, so use the unnamed portal.
		portal = ""
	}
	l.out = wire.AppendBind(l.out, portal, name, step.Params...)
	l.push(Expect{Op: 'B', Owner: owner})
	if step.Flags&plan.Commits != 0 {
		l.AddClose(name, owner)
	}
	l.out = wire.AppendExecute(l.out, portal)
	l.push(Expect{Op: 'E', Owner: owner, Flags: step.Flags, Note: step.Note})
	l.AddFence(owner)
}

// AddClose closes a prepared statement.
func (l *Line) AddClose(name string, owner Owner) {
	l.out = wire.AppendClose(l.out, 'S', name)
	l.push(Expect{Op: 'C', Owner: owner})
}

// AddClosePortal closes a portal.
func (l *Line) AddClosePortal(name string, owner Owner) {
	l.out = wire.AppendClose(l.out, 'P', name)
	l.push(Expect{Op: 'C', Owner: owner})
}

// AddFence appends a message that has no effect. Once PostgreSQL has answered it, no error can still arrive for an earlier message.
func (l *Line) AddFence(owner Owner) { l.AddClosePortal(ownPortal, owner) }

// AddError appends a message that makes PostgreSQL raise an error at this point of the stream. The session replaces that error with e.
func (l *Line) AddError(e *mtm.Error, owner Owner) {
	l.out = wire.AppendBind(l.out, ownPortal, Missing)
	l.push(Expect{Op: 'B', Owner: owner, Err: e})
}

// AddFlush appends a Flush, which makes PostgreSQL send its buffered responses.
func (l *Line) AddFlush() { l.out = wire.AppendFlush(l.out) }

// AddSync appends a Sync, unless the last message already ends with a ReadyForQuery. A Query that PostgreSQL skips after an error produces no
// ReadyForQuery, so it still needs the Sync.
func (l *Line) AddSync(owner Owner) {
	if l.Enclose(); l.unsynced || l.Mode == Skipping && !l.Owes('S') {
		l.out = wire.AppendSync(l.out)
		l.push(Expect{Op: 'S', Owner: owner})
	}
}

// Release allows all messages that were queued so far to be written to PostgreSQL. Until then, they only collect in the buffer.
func (l *Line) Release() { l.released = len(l.out) }

// Due returns how many buffered bytes may be written to PostgreSQL now: those of the messages that were queued before the last call of Release.
func (l *Line) Due() int { return l.released }

// maxSpare bounds the buffer that is kept between writes, in bytes.
const maxSpare = 128 << 10

// Take removes and returns the bytes that are ready to be written to PostgreSQL. The Line reuses spare as its next buffer.
func (l *Line) Take(spare []byte) []byte {
	if cap(spare) > maxSpare {
		spare = nil
	}
	out := l.out[:l.released]
	l.out, l.released = append(spare[:0], l.out[l.released:]...), 0
	return out
}

// Owed returns the responses that PostgreSQL has yet to send, oldest first. The slice is valid until the Line changes.
func (l *Line) Owed() []Expect { return l.queue[l.head:] }

// Idle reports whether PostgreSQL has answered everything.
func (l *Line) Idle() bool { return l.head == len(l.queue) }

// Syncs returns the number of ReadyForQuery messages that PostgreSQL has yet to send.
func (l *Line) Syncs() int { return l.syncs }

// Owes reports whether PostgreSQL has yet to answer a message of type op.
func (l *Line) Owes(op byte) bool {
	return slices.ContainsFunc(l.Owed(), func(e Expect) bool { return e.Op == op })
}

// Pop removes and returns the oldest expected response.
func (l *Line) Pop() Expect {
	e := l.queue[l.head]
	l.queue[l.head] = Expect{}
	switch l.head++; {
	case l.Idle() && cap(l.queue) > 1024:
		l.queue, l.head = nil, 0
	case l.Idle(), l.head > 4096 && l.head > len(l.queue)/2:
		l.queue, l.head = append(l.queue[:0], l.Owed()...), 0
	}
	return e
}

// Ready handles a ReadyForQuery: it dequeues the message that was answered, and those that PostgreSQL skipped before it. Ready returns false if no
// ReadyForQuery was expected.
func (l *Line) Ready() bool {
	for skipping := l.Mode == Skipping; !l.Idle(); {
		e := l.Pop()
		ends := e.EndsWithReady()
		if ends {
			l.syncs--
		}
		if e.Op == 'S' || !skipping {
			l.Mode = Normal
			return ends
		}
		if e.Op == 'P' && l.own[e.Name] {
			l.own[e.Name] = false
		}
	}
	return false
}

// Abandon discards all buffered messages and expected responses, after the connection has ended.
func (l *Line) Abandon() { *l = Line{} }

// Keeps reports whether the gateway's statement of that name is prepared, so that AddStep only binds it.
func (l *Line) Keeps(name string) bool { return l.own[name] }

// Forget marks the gateway's statements as deallocated, so that each is prepared again at its next use.
func (l *Line) Forget() {
	for name := range l.own {
		l.own[name] = false
	}
}

// Forgotten reports whether all of the gateway's own prepared statements count as deallocated, as after a client's DEALLOCATE ALL. A request that
// failed for a missing statement is then worth a retry.
func (l *Line) Forgotten() bool {
	for _, prepared := range l.own {
		if prepared {
			return false
		}
	}
	return true
}
