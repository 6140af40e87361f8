// Package backend is the gateway's end of a session's connection to PostgreSQL: the messages that are to be sent, and the answers that
// PostgreSQL owes for them. It is pure.
//
// The gateway's own statements are extended messages with names of their own. So they neither replace the client's unnamed statement and
// portal, nor show in its pg_stat_activity, nor move the positions in its errors.
package backend

import (
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Owner says who gets the answer to a message.
type Owner uint8

// The owners.
const (
	Client  Owner = iota
	Exposed       // the gateway, but an error is the client's: PostgreSQL skips the client's messages after it
	Gateway
)

// Expect is one answer that PostgreSQL owes. The client gets no ReadyForQuery of PostgreSQL's.
type Expect struct {
	Op    byte // the type of the message that was sent
	Owner Owner
	Name  string // Parse, Close of a statement: that statement; else: the portal

	// These are for a message of the client.
	Traits   Traits
	Prepared *Prepared     // Parse: what it defines; Bind: what its portal ran before
	Position func(int) int // gives the position in an error in terms of what the client sent; may be nil

	// These are for a step.
	Flags plan.StepFlags
	Note  func(*plan.State, string)
	Err   *mtm.Error // what the client is told instead of the error that comes
}

// EndsWithReady reports whether the answer ends with a ReadyForQuery.
func (e *Expect) EndsWithReady() bool { return e.Op == 'Q' || e.Op == 'S' || e.Op == 'F' }

// Traits say more of a client's message.
type Traits uint8

// The traits.
const (
	Reads       Traits = 1 << iota // it writes nothing by its looks, whatever its tag says
	Chains                         // it ends a block and begins the next
	Brief                          // it waits for nobody, and a driver closes the connection if it fails: BEGIN, ROLLBACK
	OfQuery                        // a Describe that stands for part of a Query: the client is not told NoData
	OfStatement                    // a Close of a statement, not of a portal
)

// Prepared is a prepared statement of the client.
type Prepared struct {
	plan.Statement
	Position func(int) int
}

// Mode says how PostgreSQL treats the messages that it receives.
type Mode uint8

// The modes.
const (
	Normal   Mode = iota
	Skipping      // after an error it discards them, up to a Sync
	CopyIn        // it expects CopyData
)

// Line is one connection. The zero value is ready.
type Line struct {
	Mode Mode

	out      []byte
	released int  // so much of out may be written
	unsynced bool // extended messages were added since the last message that has a ReadyForQuery

	queue []Expect
	head  int
	syncs int // ReadyForQuery messages owed

	own map[string]bool // the gateway's statements; false: in doubt
}

// The names of the gateway's own.
const (
	// ownPortal is closed behind each step, so that an answer is still owed when an error comes behind CommandComplete.
	ownPortal = "_mtm_portal"
	once      = "_mtm_once"
	// Missing does not exist. To bind it is how an error of the gateway's is raised in PostgreSQL, so that the state of the transaction,
	// and the skipping up to Sync, are always PostgreSQL's own.
	Missing = "_mtm_error"
)

// Add adds a message, or its beginning, and its answer.
func (l *Line) Add(msg []byte, e Expect) {
	l.out = append(l.out, msg...)
	l.push(e)
}

// AddBytes adds what has no answer of its own.
func (l *Line) AddBytes(b []byte) { l.out = append(l.out, b...) }

// AddQuery adds a Query.
func (l *Line) AddQuery(text string, e Expect) {
	l.out = wire.AppendQuery(l.out, text)
	l.push(e)
}

func (l *Line) push(e Expect) {
	if l.unsynced = !e.EndsWithReady(); !l.unsynced {
		l.syncs++
	}
	l.queue = append(l.queue, e)
}

// AddStep adds a statement of the gateway's.
func (l *Line) AddStep(step plan.Step, owner Owner) {
	if step.Flags&plan.Deallocate != 0 {
		for name := range l.own {
			l.AddClose(name, owner)
		}
		clear(l.own)
		return
	}
	name := step.Name
	if name == "" {
		name = once
	}
	if !l.own[name] {
		if l.own == nil {
			l.own = map[string]bool{}
		}
		l.own[name] = name != once
		l.AddClose(name, owner)
		l.out = wire.AppendParse(l.out, name, step.Text)
		l.push(Expect{Op: 'P', Owner: owner, Name: name})
	}
	if step.Flags&plan.ParseOnly != 0 {
		return
	}
	portal := ownPortal
	if step.Flags&plan.Ends != 0 { // what has failed may have left that one behind
		portal = ""
	}
	l.out = wire.AppendExecute(wire.AppendBind(l.out, portal, name, step.Params...), portal)
	l.push(Expect{Op: 'B', Owner: owner})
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

// AddFence adds a message that does nothing. Behind its answer, no error comes for what precedes it.
func (l *Line) AddFence(owner Owner) { l.AddClosePortal(ownPortal, owner) }

// AddError makes PostgreSQL fail where it stands, with e.
func (l *Line) AddError(e *mtm.Error, owner Owner) {
	l.out = wire.AppendBind(l.out, ownPortal, Missing)
	l.push(Expect{Op: 'B', Owner: owner, Err: e})
}

// AddFlush has PostgreSQL send its answers.
func (l *Line) AddFlush() { l.out = wire.AppendFlush(l.out) }

// AddSync adds a Sync, unless a ReadyForQuery is the last answer that is owed or has come. A Query that is skipped has none.
func (l *Line) AddSync(owner Owner) {
	if l.unsynced || l.Mode == Skipping && !l.Owes('S') {
		l.out = wire.AppendSync(l.out)
		l.push(Expect{Op: 'S', Owner: owner})
	}
}

// Release lets all that was added be written.
func (l *Line) Release() { l.released = len(l.out) }

// Due is how many bytes are to be written.
func (l *Line) Due() int { return l.released }

// maxSpare bounds the buffer that is kept between writes, in bytes.
const maxSpare = 128 << 10

// Take gives them, in spare.
func (l *Line) Take(spare []byte) []byte {
	if cap(spare) > maxSpare {
		spare = nil
	}
	out := l.out[:l.released]
	l.out, l.released = append(spare[:0], l.out[l.released:]...), 0
	return out
}

// Owed is the answers that are to come, oldest first. It is valid until the Line changes.
func (l *Line) Owed() []Expect { return l.queue[l.head:] }

// Idle reports whether PostgreSQL has answered everything.
func (l *Line) Idle() bool { return l.head == len(l.queue) }

// Syncs is how many ReadyForQuery messages are owed.
func (l *Line) Syncs() int { return l.syncs }

// Owes reports whether an answer to such a message is owed.
func (l *Line) Owes(op byte) bool {
	return slices.ContainsFunc(l.Owed(), func(e Expect) bool { return e.Op == op })
}

// Pop takes the first answer off the queue.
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

// Ready takes off the queue what a ReadyForQuery answers, and what was skipped before it. false: none was owed.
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

// Abandon forgets all that is owed, of a connection that has ended.
func (l *Line) Abandon() { *l = Line{} }

// Forget has the gateway's statements prepared again at their next use.
func (l *Line) Forget() {
	for name := range l.own {
		l.own[name] = false
	}
}

// Forgotten reports whether none was used since Forget.
func (l *Line) Forgotten() bool {
	for _, prepared := range l.own {
		if prepared {
			return false
		}
	}
	return true
}
