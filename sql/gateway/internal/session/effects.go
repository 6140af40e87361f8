package session

import (
	"context"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
)

// Effects is what the driver has to do, in the order of the fields. It is given once. The bytes are given apart, because each side takes
// them at its own pace: see ToBackend and ToClient.
type Effects struct {
	Signals
	Call Call // to be made; nil: none. Its result goes to Return
}

// Signals must not wait for a Call.
type Signals struct {
	Disconnect bool    // close the connection to PostgreSQL
	Cancels    int     // have PostgreSQL cancel what it runs, so often; CancelSent follows each
	Slow       bool    // one of them has a turn of Env.MayCancelSlow, which is over when it is sent
	GiveUp     mtm.GID // abort this commit, if that is still possible; zero: none
}

// Call is something that may block. The session makes one at a time, but a Job's requests may lead to others.
type Call interface{ call() }

// The calls.
type (
	// Admit asks whether the node may run a statement, and brings the catalog up to date. Result.OK: the answer needs a lease.
	Admit struct {
		Lease, Write, DDL, Catalog bool

		Snapshot bool // it asks for a lease only now, for a snapshot that the transaction may keep
		Brief    bool // … and waits only briefly, as a question about the cluster does
	}
	// CatchUp waits for a node that lags. Optional: the request may run without that, since it reads no table and leaves no snapshot.
	CatchUp struct{ Optional bool }
	// Inspect gives Result.Check and Result.OK, which says whether the gateway reads the catalog. After DDL it gives Result.Events, and
	// otherwise it brings the catalog up to date.
	Inspect struct{ DDL bool }
	// Settle brings the catalog up to date, also with DDL whose commit has not been reported yet.
	Settle struct{}
	// ReadTemporary gives Result.Private.
	ReadTemporary struct{ Schema uint32 }
	// Audit checks the catalog writes of a transaction that is about to commit on this node alone. Result.OK: it must go to all nodes.
	Audit struct{ XID uint32 }
	// LargeObjects gives Result.Parts, or nil if the transaction has changed no large object.
	LargeObjects struct{ XID uint32 }
	// NextPart gives Result.Value, which is empty after the last.
	NextPart struct{ Of Parts }
	// CheckCursors is catalog.Cache.CheckHeldCursors.
	CheckCursors struct{ Answer string }

	// Permit asks for the right to prepare, and gives Result.GID.
	Permit struct {
		Age   uint64
		Order *mtm.Order // see plan.Request
	}
	// Report answers a Permit. Err nil: the transaction is prepared. Result.Err is a warning for the client.
	Report struct {
		GID     mtm.GID
		Err     *mtm.Error
		Unknown bool              // the connection broke before PostgreSQL answered
		Before  func() *mtm.Error // is called first, and gives that warning; may be nil
		Lessons catalog.Lessons
	}
	// Held answers a Permit for a transaction that is held open. Orders go to Session.Order.
	Held struct {
		GID mtm.GID
		XID uint64
	}
	// Obeyed reports that an order was carried out.
	Obeyed struct {
		GID   mtm.GID
		Order Order
	}
	// Gone reports that the transaction is held no more. If not RolledBack, nobody knows whether it was committed.
	Gone struct {
		Held
		RolledBack bool
	}
	// Outcome waits for the outcome of a commit.
	Outcome struct {
		GID   mtm.GID
		Since time.Time // when it was reported
	}

	// Yield lets the transactions of other nodes pass that change what GID did. Result.OK: they are over.
	Yield struct{ GID mtm.GID }
	// Pause precedes the repetition of a request.
	Pause struct {
		For    time.Duration
		Refill bool // until a sequence range is allocated
	}
	// AwaitWinner waits for the end of what a request lost against, as PostgreSQL would wait for its lock. Result.OK: that end was seen.
	AwaitWinner struct {
		Lost           *mtm.Error
		Waited, Passed time.Duration // already: for this winner, and since the request began
	}
	// Run runs a Job.
	Run struct{ Job plan.Job }
)

func (Admit) call()         {}
func (CatchUp) call()       {}
func (Inspect) call()       {}
func (Settle) call()        {}
func (ReadTemporary) call() {}
func (Audit) call()         {}
func (LargeObjects) call()  {}
func (NextPart) call()      {}
func (CheckCursors) call()  {}
func (Permit) call()        {}
func (Report) call()        {}
func (Held) call()          {}
func (Obeyed) call()        {}
func (Outcome) call()       {}
func (Yield) call()         {}
func (Pause) call()         {}
func (AwaitWinner) call()   {}
func (Run) call()           {}

// Interruptible reports whether c is to end early when View.Interrupted.
func Interruptible(c Call) bool {
	switch c.(type) {
	case CatchUp, Permit, Yield:
		return true
	}
	return false
}

// Result is that of a Call, or of a job's Request.
type Result struct {
	Err     *mtm.Error
	OK      bool
	GID     mtm.GID
	Value   string
	Check   catalog.Check
	Events  graph.Facts
	Private *catalog.Private
	Parts   Parts
}

// Parts gives the arguments of plan.SendLarge, one at a time.
type Parts func(context.Context) (string, error)

// Order is what a session does with a transaction that it holds open.
type Order uint8

// The orders.
const (
	OrderConfirm Order = iota // give a sign of life
	OrderCommit
	OrderAbort
)

// Counter names something that is counted.
type Counter uint8

// The counters; gateway.Stats says what they mean.
const (
	Statements Counter = iota
	Wrapped
	Repeated
	Retried
	Slow
	Prepared
	Committed
	Aborted
	PlainCommits
	Conflicts
	Refused
	StorageErrors
	Counters // how many there are
)

// calls is the calls that have not returned: one, or a Job and the one that its request has led to.
type calls struct {
	due     Call
	returns []func(Result)
	job     jobState
	answer  Result // of the job's request

	interruptible bool // the session is in a wait that PostgreSQL knows nothing of
}

// call enters the state next, once c has returned.
func (s *Session) call(c Call, next func(Result)) {
	s.calls.due, s.calls.returns = c, append(s.calls.returns, next)
	s.calls.interruptible = s.calls.interruptible || Interruptible(c)
	s.await(forReturn, nil)
}

// Effects gives what is to be done.
func (s *Session) Effects() Effects {
	e := Effects{Signals: s.cancel.signals, Call: s.calls.due}
	s.cancel.signals, s.calls.due = Signals{}, nil
	return e
}

// Due is how many bytes ToBackend and ToClient would give.
func (s *Session) Due() (backend, client int) {
	if s.cancel.inFlight == 0 && s.end.cause == nil {
		backend = s.pg.Due()
	}
	return backend, s.out.Due()
}

// ToBackend gives the bytes that are due to PostgreSQL. spare is those that it gave before.
func (s *Session) ToBackend(spare []byte) []byte { return s.pg.Take(spare) }

// ToClient is ToBackend for the client. leased: they may be written only while the node has a lease. Written follows.
func (s *Session) ToClient(spare []byte) (b []byte, leased bool) {
	return s.out.Take(spare), s.out.Leased
}

// Deadline is when Tick is due; zero: never.
func (s *Session) Deadline() time.Time {
	due := s.noticesDue
	if s.commit != nil {
		if at := s.commit.deadline(); due.IsZero() || !at.IsZero() && at.Before(due) {
			due = at
		}
	}
	return due
}

// View is what others may know of a session.
type View struct {
	Closed       bool
	Interrupted  bool // the wait that is under way is to end
	WantsInput   bool // more of the client's bytes may be read
	AtRest       bool // nothing of the client runs before it sends more
	InBlock      bool
	Runs         bool // PostgreSQL owes an answer
	LastAnswer   bool // the next ReadyForQuery is all that it owes
	SessionLocks bool // the session may hold advisory locks beyond its transactions
}

// View gives the present one.
func (s *Session) View() View {
	owed := s.pg.Owed()
	last := len(owed) > 0 && owed[len(owed)-1].EndsWithReady()
	return View{
		Closed:      s.waits == forEver,
		Interrupted: s.calls.interruptible && (s.cancel.byClient || s.conflict.aborting() || s.end.cause != nil),
		WantsInput:  s.in.wantsMore() && s.pg.Due() < batchLimit,
		AtRest:      s.waits == forClient && !s.request.begun && len(owed) == 0 && len(s.in.bytes()) == 0,
		InBlock:     s.plan.Began, Runs: len(owed) > 0, LastAnswer: last && s.pg.Syncs() == 1, SessionLocks: s.plan.SessionLocks,
	}
}

// Waiting is the text of the client's statement, if that is in a wait that PostgreSQL knows nothing of; else it is empty.
func (s *Session) Waiting() string {
	switch r := &s.request; {
	case !s.calls.interruptible:
	case s.trial != nil:
		return s.trial.text
	case r.script != nil:
		return r.script.plan.Source
	case len(r.stmts) > 0:
		return r.stmts[len(r.stmts)-1].Source
	}
	return ""
}

// Standing is what decides the session's conflicts, and orders its locks.
type Standing struct {
	TableLock bool    // its transaction has run DDL, TRUNCATE or LOCK TABLE
	HasPermit bool    // and does not wait for the outcome yet
	FirstTry  uint64  // the age of the client's first try, if this is a later one; else 0
	Commit    mtm.GID // that is under way
	Held      mtm.GID // the same, while its transaction is held open
	Last      mtm.GID // the last that committed
	LastLive  mtm.GID // the last that committed, or may have

	Tentative bool      // its statement may hold row locks that it would give up rather than fail
	Retreated time.Time // when it last did so, or lost a transaction
	Aborted   bool      // its transaction is being aborted
	Cancelled bool      // its client has cancelled the request
}

// Standing gives the present one.
func (s *Session) Standing() Standing {
	st := Standing{TableLock: s.plan.Block.LocksTables(), Last: s.history.committed, LastLive: s.history.live}
	if st.Retreated = s.history.retreated; s.trial != nil {
		st.Tentative = s.trial.phase != settled
	}
	st.Aborted, st.Cancelled = s.conflict.cause != nil || s.conflict.replacing, s.cancel.byClient
	if s.conflict.lostAt.After(st.Retreated) {
		st.Retreated = s.conflict.lostAt
	}
	if s.conflict.lostLately(s.env.Now()) {
		st.FirstTry = s.conflict.since
	}
	if d := s.commit; d != nil {
		if st.Commit, st.HasPermit = d.gid, d.phase != waiting; d.xid != 0 {
			st.Held = d.gid
		}
	}
	return st
}
