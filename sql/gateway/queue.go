package gateway

import (
	"slices"

	"mtm"
)

// role says what an answer is for.
type role uint8

const (
	roleClient  role = iota // the client's own message: he sees the answer
	roleOurs                // injected: nobody sees it, an error is kept
	roleAsk                 // injected: the first column of its row is kept in step.value
	roleRows                // injected: the first columns of its rows are kept in step.value, a space before each
	rolePrepare             // PREPARE TRANSACTION
	roleTag                 // injected: its tag is kept in step.value
	roleDDLEnd              // its end; the first column of its row says what it was about: mtm.note_ddl
)

// expect is one answer that PostgreSQL owes.
type expect struct {
	op      byte // the message that was sent: Q P B D E C S F
	role    role
	inj     injected   // op P, roleOurs: which
	quiet   bool       // op Q, S, F: the ReadyForQuery is not for the client; op D: nor is NoData
	read    bool       // op E, Q: it writes nothing by its looks, whatever its tag says
	shift   int        // op Q: characters of the client's string before this part of it
	parse   *prepared  // op P: what it defines; op B: what its portal ran before
	name    string     // op P, C: of the statement; op B: of the portal
	err     *mtm.Error // what the client is told instead of the error that comes
	chain   bool       // op E: it ends a block and begins the next
	brief   bool       // op Q, P, B, D, E: of a client's statement that isBrief
	his     bool       // roleOurs, but an error of it is the client's
	skipped bool       // op S: the client waits for it, since his Query was skipped

}

// backendMode says how PostgreSQL treats the messages that it receives.
type backendMode uint8

const (
	backendNormal   backendMode = iota
	backendSkipping             // after an error it discards them, up to a Sync
	backendCopyIn               // it expects CopyData
)

// answerQueue is the answers that PostgreSQL owes, in the order in which they will come.
//
// session.mu guards it. The client's goroutine pushes; PostgreSQL's pops, and signals session.cond.
type answerQueue struct {
	entries []expect
	head    int
	syncs   int // ReadyForQuery messages owed
	mode    backendMode
	dead    error  // why the connection has ended: no more answers come
	fatal   []byte // what PostgreSQL said before it hung up
}

// pending is what is owed, oldest first. It is valid until the next push or pop.
func (q *answerQueue) pending() []expect { return q.entries[q.head:] }

// idle reports whether PostgreSQL has answered everything.
func (q *answerQueue) idle() bool { return q.owed() == 0 && q.syncs == 0 }

func (q *answerQueue) skipping() bool { return q.mode == backendSkipping }

func (q *answerQueue) copyIn() bool { return q.mode == backendCopyIn }

// endCopy notes that PostgreSQL expects no more CopyData.
func (q *answerQueue) endCopy() {
	if q.copyIn() {
		q.mode = backendNormal
	}
}

// push adds to what PostgreSQL owes.
func (q *answerQueue) push(es ...expect) {
	for _, e := range es {
		if e.op == 'Q' || e.op == 'S' || e.op == 'F' {
			q.syncs++
		}
	}
	if q.head > 0 && q.head == len(q.entries) {
		q.entries, q.head = q.entries[:0], 0
	}
	q.entries = append(q.entries, es...)
}

// pop takes the first answer off the queue.
func (q *answerQueue) pop() expect {
	e := q.entries[q.head]
	q.entries[q.head] = expect{}
	q.head++
	if q.head == len(q.entries) {
		q.entries, q.head = q.entries[:0], 0
		if cap(q.entries) > 1024 {
			q.entries = nil
		}
	} else if q.head > 4096 && q.head > len(q.entries)/2 {
		q.entries = append(q.entries[:0], q.entries[q.head:]...)
		q.head = 0
	}
	return e
}

func (q *answerQueue) owed() int { return len(q.entries) - q.head }

func (q *answerQueue) syncOwed() bool {
	for _, e := range q.pending() {
		if e.op == 'S' {
			return true
		}
	}
	return false
}

// onlyBrief reports whether a brief statement is owed, and no other.
func (q *answerQueue) onlyBrief() (found bool) {
	for _, e := range q.pending() {
		if !e.brief && e.op != 'C' && e.op != 'S' {
			return false
		}
		found = found || e.brief
	}
	return found
}

// onlyParses reports whether nothing that is owed runs anything.
func (q *answerQueue) onlyParses() bool {
	for _, e := range q.pending() {
		if e.op != 'P' && e.op != 'D' && e.op != 'C' && e.op != 'S' {
			return false
		}
	}
	return true
}

// knownE reports whether answers are owed that may fail the block, other than to Parse and Bind.
func (q *answerQueue) knownE() bool {
	for _, e := range q.pending() {
		if e.op == 'E' {
			return true
		}
	}
	return false
}

// earlier reports whether answers are owed to messages before those about def, of which one may be an error.
func (q *answerQueue) earlier(def *prepared) bool {
	queue := q.pending()
	for i := len(queue) - 1; i >= 0; i-- {
		if queue[i].op == 'B' {
			return slices.ContainsFunc(queue[:i], func(e expect) bool { return e.op != 'C' && (e.op != 'P' || e.parse != def) })
		}
	}
	return len(queue) > 0
}

// pendingParse finds a Parse that was sent and not answered yet.
func (q *answerQueue) pendingParse(name string) (def *prepared) {
	for _, e := range q.pending() {
		if e.op == 'P' && e.role == roleClient && e.name == name {
			def = e.parse
		}
	}
	return def
}

// popReady takes off the queue what this ReadyForQuery answers, and what was skipped before it. stmts forgets a skipped Parse of ours.
func (q *answerQueue) popReady(stmts *preparedStatements) (expect, bool) {
	skipped := false // a statement of the client, who has no answer yet: one of ours failed before it
	for q.owed() > 0 {
		e := q.pop()
		switch {
		case e.op == 'S' && skipped:
			e.quiet, e.skipped = false, true
			q.syncs--
			return e, true
		case e.op == 'S', !q.skipping() && (e.op == 'Q' || e.op == 'F'):
			q.syncs--
			return e, true
		case e.op == 'Q' || e.op == 'F':
			q.syncs--
			skipped = skipped || e.role == roleClient && !e.quiet
		case e.op == 'P' && e.role == roleOurs && e.inj < injCount:
			stmts.injected[e.inj] = false
		}
		if !q.skipping() {
			return e, false
		}
	}
	return expect{}, false
}
