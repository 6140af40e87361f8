package session

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/procedure"
)

// Effects lists the I/O that the session's state machine asks its driver (the code in package gateway that runs it) to do, in the order of the
// fields. Each request is returned only once. Outgoing bytes are fetched separately, by ToBackend and ToClient, because each connection accepts them
// at its own pace.
type Effects struct {
	Signals
	// Call is a blocking operation, such as waiting for a commit's outcome, or nil. The code that does the session's I/O performs it, and passes the
	// result to Session.Return.
	Call Call
}

// Signals are the urgent actions that a session requests, such as disconnecting or cancelling. They must be carried out at once, even while a
// blocking operation (Call) is in progress.
type Signals struct {
	Disconnect bool // close the connection to PostgreSQL
	// Cancels is the number of cancel requests to send to PostgreSQL. The driver calls CancelSent after each.
	Cancels int
	// Slow is true if one of the cancel requests is for a slow statement whose commit was admitted in advance, and for which changes of cluster
	// membership must wait. Cancelling is costly, so the node limits such requests (Env.MayCancelSlow), and the sender must record when this one is
	// done.
	Slow bool
	// GiveUp, if not zero, names the session's committing transaction, whose client has cancelled or disconnected. The commit coordinator is to abort
	// it, unless the cluster has already decided its outcome.
	GiveUp mtm.GID
	// Post, if not nil, is to be given to its procedure. If that fails, the driver ends the session.
	Post *Post
}

// Call is a blocking operation, such as waiting for a commit's outcome, that is performed for the session's state machine, which does no I/O itself.
// There is one at a time, except that Go code that runs SQL in the session (a plan.Job) may cause nested calls.
type Call interface{ call() }

// The blocking operations that a session can ask to have performed for it.
type (
	// Admit asks whether the node may run a statement, and refreshes the cached catalog if Catalog is set. Result.OK is true if the response may be
	// sent only while the node holds its lease, the permission of a majority to serve reads.
	Admit struct {
		Lease, Write, DDL, Catalog bool
		// Space is set only while a disk is full.
		Space plan.Space

		// Snapshot asks whether a majority permits the node to serve reads now; sending the response needs no such permission. It is for a message
		// such as Parse, which returns no rows, but takes a snapshot that the transaction's later statements may read from.
		Snapshot bool
		// Brief shortens the wait for the node's permission to serve reads (its lease) before a snapshot is taken. It is set for queries such as
		// mtm.status(), which must answer even while the node is in trouble.
		Brief bool
	}
	// CatchUp waits until the node has finished the commits that it lags behind on. Optional is true if the request may run even without that,
	// because it reads no table and keeps no snapshot.
	CatchUp struct{ Optional bool }
	// Inspect refreshes the cached function and trigger definitions before a commit. Result.Outdated is the error for a write while schema mtm is not
	// known to be current, or nil. After DDL, Result.Events has the side effects of event triggers, and the refresh is skipped if
	// there are none, so that a series of DDL does not reload the cache at each commit.
	Inspect struct{ DDL bool }
	// Settle refreshes the gateway's cached catalog with all DDL that PostgreSQL has committed, even DDL that is too recent to have invalidated the
	// cache.
	Settle struct{}
	// ReadTemporary loads the session's temporary objects into Result.Private, so that a commit can tell which tables were used through them.
	ReadTemporary struct{ Schema uint32 }
	// Audit checks the system catalog writes of a transaction that is about to commit on this node alone. Result.OK is true if it has changes to
	// replicate after all, such as to large objects. Result.Err refuses a write that would make the nodes' catalogs differ.
	Audit struct{ XID uint32 }
	// LargeObjects requests the transaction's changes to large objects, for replication. Result.Parts iterates over them, and is nil if there are
	// none.
	LargeObjects struct{ XID uint32 }
	// NextPart fetches the next chunk of a transaction's changes to large objects from the iterator Of, so that the session can write it to the WAL
	// for the other nodes. The chunk is in Result.Value, which is empty after the last one.
	NextPart struct{ Of Parts }
	// CheckCursors returns an error if the query of a cursor WITH HOLD may try to write and trap the error. That query runs during COMMIT, in
	// read-only mode, so the write would be lost silently. Answer is the result of plan.HeldCursors.
	CheckCursors struct{ Answer string }
	// CopyProcedures readies a statement to commit by itself, and sets Result.Hooks unless it cannot, or has no need to.
	CopyProcedures struct{ For *procedure.Statement }
	// BeginCall sets Result.Call, through which the hooks of the next statement get their orders.
	BeginCall struct{}

	// Permit asks the coordinator for permission to prepare a transaction, and returns the transaction's cluster-wide name in Result.GID.
	Permit struct {
		Age uint64
		// Order, if not nil, is a client's COMMIT PREPARED or ROLLBACK PREPARED. The transaction that is about to commit is then a small one of the
		// gateway's own, which tells all nodes to end the client's prepared transaction.
		Order *mtm.Order
	}
	// Report tells the node's commit coordinator how the PREPARE TRANSACTION of GID ended: Err is the failure, or nil. Reporting cannot fail;
	// Result.Err only passes on a warning from Before.
	Report struct {
		GID mtm.GID
		Err *mtm.Error
		// Unknown is true if the transaction may be prepared despite Err, for example because the connection broke before PostgreSQL answered.
		Unknown bool
		// Before, if not nil, runs just before the commit coordinator is told that the transaction is prepared, and starts the check for
		// serialization conflicts between nodes. It may return a warning for the client that this check is off.
		Before  func() *mtm.Error
		Lessons catalog.Lessons
	}
	// Held tells the commit coordinator that a transaction which PostgreSQL cannot prepare is ready to commit, and stays open in its session. The
	// coordinator's orders to commit or abort it arrive through Session.Order.
	Held struct {
		GID mtm.GID
		XID uint64
	}
	// Obeyed tells the commit coordinator that the session has committed its transaction, rolled it back, or verified that it is still open, as
	// ordered. Such orders are for a transaction that PostgreSQL cannot prepare, and that stays open during its commit on all nodes.
	Obeyed struct {
		GID   mtm.GID
		Order api.Order
	}
	// Gone tells the commit coordinator to send no more orders for a transaction that PostgreSQL could not prepare: an error or a broken connection
	// has ended it during its commit on all nodes. Unless RolledBack is set, it is unknown whether it committed locally.
	Gone struct {
		Held
		RolledBack bool
	}
	// Outcome waits until the cluster has committed or aborted the transaction GID.
	Outcome struct {
		GID   mtm.GID
		Since time.Time // when the wait for the cluster's decision began, for the average duration of commits
	}

	// AwaitTurn waits until Answered is closed, for the node's turn at writing or for marks to go.
	AwaitTurn struct {
		Answered <-chan struct{}
		MayAsk   bool // the gateway may run SQL in the session meanwhile
	}
	// Pause sleeps before a request or statement is retried.
	Pause struct {
		For time.Duration
		// Refill is true if the node ran out of values for a sequence, so that the retry must also wait until the node is allocated a new range.
		Refill bool
	}
	// AwaitWinner waits for the transaction against which a request lost a conflict, as PostgreSQL would wait for its lock. Result.OK is true if
	// that transaction was seen to end.
	AwaitWinner struct {
		Lost *mtm.Error
		// Waited is how long the client's request has already waited for the same conflicting transaction, and counts against lock_timeout. Passed is
		// the time since the request began, and counts against statement_timeout.
		Waited, Passed time.Duration
	}
	// Tell has the node tell the others the positions of sequences, and waits for that for a limited time. It cannot fail.
	Tell struct{ Draws plan.Unstepped }
	// Run executes Job, Go code of one of the session's plug-ins that may block, for example to get a lock from another node. Until it returns, the
	// Job may run its own SQL in the session.
	Run struct{ Job plan.Job }
)

func (Admit) call()          {}
func (CatchUp) call()        {}
func (Inspect) call()        {}
func (Settle) call()         {}
func (ReadTemporary) call()  {}
func (Audit) call()          {}
func (LargeObjects) call()   {}
func (NextPart) call()       {}
func (CheckCursors) call()   {}
func (CopyProcedures) call() {}
func (BeginCall) call()      {}
func (Permit) call()         {}
func (Report) call()         {}
func (Held) call()           {}
func (Obeyed) call()         {}
func (Outcome) call()        {}
func (AwaitTurn) call()      {}
func (Pause) call()          {}
func (AwaitWinner) call()    {}
func (Tell) call()           {}
func (Run) call()            {}

// Interruptible reports whether the blocking operation c must end early when the client cancels, or the transaction or session is aborted
// (View.Interrupted).
func Interruptible(c Call) bool {
	switch c.(type) {
	case CatchUp, Permit:
		return true
	}
	return false
}

// Result is what a blocking operation (Call) returns to the session, or what the session returns to a plug-in's Job. Each operation sets only some
// fields.
type Result struct {
	Err      *mtm.Error
	OK       bool
	GID      mtm.GID
	Value    string
	Outdated *mtm.Error
	Events   graph.Facts
	Private  *catalog.Private
	Parts    Parts
	Hooks    *procedure.Hooks
	Call     *procedure.Call
}

// Parts iterates over a transaction's changes to large objects, which logical decoding omits. Each call returns the next piece to emit as a logical
// message for the other nodes, or "" after the last.
type Parts func(context.Context) (string, error)

// Counter identifies one of the gateway's statistics counters.
type Counter uint8

// The gateway's statistics counters, such as the numbers of statements, retries and commits. gateway.Stats describes each.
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
	Counters // the number of counters
)

// calls tracks the blocking operations that the session has requested and that have not returned yet. There is either a single one, or running Go
// code that uses the session (a plan.Job), such as a cluster-wide table lock, and one operation on its behalf.
type calls struct {
	due     Call
	returns []func(Result)
	job     jobState
	// answer is the result of the last request, such as an SQL query, that a plug-in's running Job has made to the session.
	answer   Result
	answered int // the depth of that Job

	interruptible bool // the session is waiting outside PostgreSQL, where a cancel request to PostgreSQL has no effect
}

// call requests the blocking operation c from the code that does the session's I/O. The session pauses until Return delivers the result, and then
// continues with next.
func (s *Session) call(c Call, next func(Result)) {
	s.calls.due, s.calls.returns = c, append(s.calls.returns, next)
	s.calls.interruptible = s.calls.interruptible || Interruptible(c)
	s.await(forReturn, nil)
}

// Effects returns and clears the signals and the call that the driver has yet to carry out.
func (s *Session) Effects() Effects {
	e := Effects{Signals: s.cancel.signals, Call: s.calls.due}
	s.cancel.signals, s.calls.due = Signals{}, nil
	return e
}

// Due returns how many bytes are ready to be written to PostgreSQL and to the client.
func (s *Session) Due() (backend, client int) {
	if s.cancel.inFlight == 0 && s.end.cause == nil {
		backend = s.line().Due()
	}
	return backend, s.out.Due()
}

// ToBackend returns the bytes to write to PostgreSQL. spare is the slice from the previous call, which the session reuses.
func (s *Session) ToBackend(spare []byte) []byte { return s.line().Take(spare) }

// ToClient returns the bytes to write to the client, and reuses spare, the slice from the previous call. If leased is true, the bytes may be
// written only while the node holds its read lease. The driver must call Written afterwards.
func (s *Session) ToClient(spare []byte) (b []byte, leased bool) {
	return s.out.Take(spare), s.out.Leased
}

// Deadline returns when the driver must call Tick next, or the zero time if no timer is needed.
func (s *Session) Deadline() time.Time {
	due := s.noticesDue
	if s.commit != nil {
		if at := s.commit.deadline(); due.IsZero() || !at.IsZero() && at.Before(due) {
			due = at
		}
	}
	return due
}

// View is the part of a session's state that its driver may read.
type View struct {
	Closed bool
	// Interrupted is true if a wait outside PostgreSQL must end, because the client has cancelled, or the transaction or session is being aborted.
	Interrupted bool
	WantsInput  bool // more of the client's bytes may be read
	AtRest      bool // the session is idle until the client sends more
	InBlock     bool
	Runs        bool // PostgreSQL has yet to send a response
	// LastAnswer is true if the next ReadyForQuery from PostgreSQL will end all its responses, because nothing is queued behind it.
	LastAnswer   bool
	SessionLocks bool // the session may hold session-level advisory locks, which an abort would not release
}

// View returns the session's current View.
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

// Waiting returns the text of the client's statement if that is waiting in the gateway, for example for another node's lock, where pg_stat_activity
// does not show it. Otherwise it returns "".
func (s *Session) Waiting() string {
	switch r := &s.request; {
	case !s.calls.interruptible:
	case s.trial != nil:
		return s.trial.plan.Source
	case r.script != nil:
		return r.script.plan.Source
	case len(r.stmts) > 0:
		return r.stmts[len(r.stmts)-1].Source
	}
	return ""
}

// Standing describes a session's transaction to the code that resolves lock conflicts between nodes: its age, its kinds of locks, and how far its
// commit has come.
type Standing struct {
	TableLock bool // the transaction has run DDL, TRUNCATE or LOCK TABLE, and so is favored in conflicts
	// HasPermit is true from when the commit gets its GID until it is reported as prepared or failed. Changes of cluster membership wait for it
	// meanwhile, so it loses a conflict if it is itself waiting for a lock.
	HasPermit bool
	// FirstTry is the timestamp of the client's first attempt, in Unix microseconds, if the transaction is a retry after a lost conflict, or else 0.
	// The older transaction wins a conflict.
	FirstTry uint64
	Commit   mtm.GID // the commit that is in progress
	// Held names the committing transaction if it stays open in the session because PostgreSQL cannot prepare it. Otherwise Held is zero.
	Held     mtm.GID
	Last     mtm.GID // the session's last commit on all nodes, whose GID the client can ask for
	LastLive mtm.GID // the session's last possible commit, which the next holder of its cluster-wide locks must see

	// Tentative is true if a conflict with a remote transaction would not fail the running statement, such as SELECT FOR UPDATE, but make it release
	// its row locks and run again.
	Tentative bool
	// Retreated is when the session last undid a statement or lost a conflict. A remote transaction that was seen waiting for its locks before then
	// may no longer be blocked.
	Retreated time.Time
	Aborted   bool // the open transaction is being aborted
	Cancelled bool // the client has cancelled the request
}

// Standing returns what the resolution of lock conflicts between nodes needs to know about the session's transaction at this moment.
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
