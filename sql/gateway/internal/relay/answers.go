package relay

import (
	"slices"
	"sync"

	"mtm/sql/gateway/internal/wire"
)

// request is a message to PostgreSQL, named for what its answer says.
type request uint8

const (
	parsed request = iota
	bound
	described
	executed
	closed
	synced
	queried   // a Query or a FunctionCall
	copyEnded // a CopyDone or CopyFail, which has no answer of its own
)

// lastMessages are the types of the messages that end the answer to a request, unless it fails.
var lastMessages = map[request]string{parsed: "1", bound: "2", described: "Tn", executed: "CIs", closed: "3", synced: "Z", queried: "Z"}

// visibility says what the client gets of an answer.
type visibility uint8

const (
	shown  visibility = iota
	hidden            // only an error, and a RowDescription
	held              // all, but the CommandComplete only when the check that follows has passed
)

func heldIf(checked bool) visibility {
	if checked {
		return held
	}
	return shown
}

// awaited is an answer that is due.
type awaited struct {
	to         request
	visibility visibility
}

// answers pairs PostgreSQL's messages with the requests, to hide those that belong to the gateway's checks. It is safe for concurrent use.
type answers struct {
	mu      sync.Mutex
	pending []awaited // in the order of the requests, without those that PostgreSQL ignores
	ignores ignoring

	// complete is a CommandComplete that waits for a check. A statement that is rolled back must not seem to have succeeded.
	complete []byte
	check    progress // of a check in a Query
}

// progress is how far a check has come.
type progress uint8

const (
	noCheck progress = iota
	running
	passed // and the commit may yet fail
)

// ignoring says which of the next requests PostgreSQL will not answer.
type ignoring uint8

const (
	noRequest  ignoring = iota
	untilSync           // all before a Sync, after an error in the extended protocol
	copysSyncs          // each Sync before the end of a COPY FROM STDIN
)

// expect notes requests, before they are sent.
func (a *answers) expect(all ...awaited) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, one := range all {
		switch {
		case a.ignores == untilSync && one.to != synced, a.ignores == copysSyncs && one.to == synced:
		case one.to == copyEnded && (a.ignores == copysSyncs || len(a.pending) == 0):
			a.ignores = noRequest
		case a.ignores == untilSync:
			a.ignores, a.pending = noRequest, append(a.pending, one)
		default:
			a.pending = append(a.pending, one)
		}
	}
}

// filter takes the message of PostgreSQL that begins with head. It returns bytes to send to the client first, and whether to send the message.
func (a *answers) filter(head []byte) (before []byte, send bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for len(a.pending) > 0 && a.pending[0].to == copyEnded { // of a COPY that has failed, or never began
		a.pending = a.pending[1:]
	}
	typ := head[0]
	switch {
	case typ == 'N' && wire.Field(head[5:], 'M') == checkMarker:
		if len(a.pending) > 0 && a.pending[0].to == queried {
			a.check = running
		}
		return nil, false
	case len(a.pending) == 0:
		return nil, true
	case typ == 'E':
		return a.failed(), true
	case typ == 'G':
		a.beginCopy()
	}
	now := a.pending[0]
	last := slices.Contains([]byte(lastMessages[now.to]), typ)
	if last {
		a.pending = a.pending[1:]
	}
	if a.check == running {
		if typ != 'C' {
			return nil, true
		}
		a.check = passed
		return nil, false
	}
	a.check = noCheck
	switch {
	case now.visibility == hidden && last && now.to == executed:
		return a.release(), false
	case now.visibility == hidden && last && typ != 'T':
		return nil, false
	case typ == 'C' && (now.visibility == held || now.to == queried):
		before = a.release()
		a.complete = slices.Clone(head)
		return before, false
	case now.visibility == hidden && !last: // such as a notice of the parser
		return nil, true
	}
	return a.release(), true
}

func (a *answers) release() (complete []byte) {
	complete, a.complete = a.complete, nil
	return complete
}

// failed notes an error, and returns what to send before it.
func (a *answers) failed() (before []byte) {
	now := a.pending[0]
	before = a.release()
	if a.check != noCheck || now.visibility == hidden {
		before = nil
	}
	a.check, a.ignores = noCheck, noRequest
	if now.to == queried || now.to == synced {
		return before
	}
	if at := slices.IndexFunc(a.pending, func(one awaited) bool { return one.to == synced }); at >= 0 {
		a.pending = a.pending[at:]
	} else {
		a.pending, a.ignores = nil, untilSync
	}
	return before
}

// beginCopy forgets the Syncs up to the end of the rows.
func (a *answers) beginCopy() {
	end := slices.IndexFunc(a.pending, func(one awaited) bool { return one.to == copyEnded })
	var later []awaited
	if end < 0 {
		end, a.ignores = len(a.pending), copysSyncs
	} else {
		later = a.pending[end+1:]
	}
	a.pending = append(slices.DeleteFunc(slices.Clone(a.pending[:end]), func(one awaited) bool { return one.to == synced }), later...)
}
