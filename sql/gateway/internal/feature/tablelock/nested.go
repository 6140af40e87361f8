package tablelock

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/channel"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// The gateway does not see DDL in a function before it runs. An event trigger sends it as a request, and waits until the session has the statement's
// locks. Package schema, nested_locks.sql, has the other side.

const (
	// gateAfter is how long the backend polls for the answer, before it is made to wait for a lock instead.
	gateAfter = 20 * time.Millisecond
	// undoneEvery is how often a running statement is checked for locks that an exception handler or a ROLLBACK has released.
	undoneEvery = 250 * time.Millisecond
)

// request is a DDL statement that a function is about to run.
type request struct {
	creator
	SearchPath string `json:"search_path"`
	Text       string `json:"text"`
	// Nth says which statement of Text runs, from 1. It counts only DDL, unless CountsAll is set, and goes on counting when Text runs again.
	Nth       int  `json:"nth"`
	CountsAll bool `json:"counts_all"`
}

// unavailable is the answer that makes the backend raise 55P03 itself, so that an exception handler can catch it.
type unavailable struct {
	Message string `json:"unavailable"`
}

func (r request) needs() needs {
	stmts, _ := statement.Split(r.Text)
	stmts = slices.DeleteFunc(stmts, func(st *statement.Statement) bool {
		return !r.CountsAll && (st.Kind != statement.DDL && st.Kind != statement.TempDDL || st.Has(statement.Roles))
	})
	if len(stmts) == 0 {
		return needs{}
	}
	st := stmts[max(r.Nth-1, 0)%len(stmts)]
	return needsOf(st, st.Text(r.Text))
}

// Answer inspects a message of PostgreSQL before the session gets it, and reports whether it was meant for this feature alone.
//
// A goroutine serves the latest request. It uses the Feature only while the backend runs the client's statement, and has ended before the
// session learns that the statement has ended or wants to commit.
func (f *Feature) Answer(msg []byte) (taken bool) {
	switch typ := msg[0]; {
	case typ == 'N' && wire.Field(msg[5:], 'C') == channel.RequestCode:
		f.stopServing()
		if at, ok := channel.ParseAddress(f.PID, wire.Field(msg[5:], 'M')); ok {
			f.startServing(func(ctx context.Context) { f.serve(ctx, at) })
		} else {
			f.startServing(f.watchUndone)
		}
		return true
	case f.serving == nil:
	case typ == 'C', typ == 'E', typ == 'Z', typ == 's', typ == 'N' && wire.Field(msg[5:], 'C') == channel.ReportCode:
		f.stopServing()
		f.stale.Store(true)
	}
	return false
}

func (f *Feature) startServing(run func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	f.serving = func() { cancel(); <-done }
	go func() { defer close(done); run(ctx) }()
}

func (f *Feature) stopServing() {
	if f.serving != nil {
		f.serving()
		f.serving = nil
	}
}

// serve takes the locks of a request, and keeps the backend waiting until then, or until ctx ends. If an answer cannot be written, the backend
// goes on by itself.
func (f *Feature) serve(ctx context.Context, at channel.Address) {
	sent, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) (*channel.Request, error) {
		return channel.Fetch(ctx, conn, at, channel.Gateway)
	})
	var r request
	if err != nil || sent == nil || sent.Kind != channel.TableLocks || sent.Decode(&r) != nil {
		return
	}
	locked := make(chan struct{})
	var failure *mtm.Error
	go func() { defer close(locked); failure = f.lockNested(ctx, r) }()
	quick := false
	select {
	case <-locked:
		quick = failure == nil
	case <-time.After(gateAfter):
	}
	openGate := func() {}
	if quick {
		_ = sent.Mailbox().Put(f.Signals, nil)
	} else if open, _ := sent.Mailbox().PutWithGate(ctx, f.Signals, nil); open != nil {
		openGate = open
	}
	defer openGate()
	switch <-locked; {
	case failure == nil:
		openGate()
	case ctx.Err() != nil:
	case failure.Code == pgpool.CodeLockTimeout && sent.Mailbox().Put(f.Signals, unavailable{failure.Msg}) == nil:
		openGate()
	default:
		f.Owner.Fail(failure)
	}
	<-ctx.Done()
}

// lockNested takes no lock for a deferred trigger: its commit is admitted already, and must not wait for other nodes.
func (f *Feature) lockNested(ctx context.Context, r request) *mtm.Error {
	if committing, _ := f.Owner.Committing(); committing {
		return nil
	}
	if f.nowait.Load() {
		if e := f.reserveAtOnce(ctx, nil); e != nil {
			return e
		}
	}
	n := r.needs()
	if n.none() || len(f.names) >= maxNames {
		return nil
	}
	if f.stale.Swap(false) {
		f.releaseEnded(true)
	}
	want := lockPlan{gentle: true}
	if n.tables != nil && plan.Decode(f.resolveAs(r.Role, r.SearchPath, f.namedParams(n.tables)), &want.tables) != nil {
		want.tables = nil
	}
	// The lookup cannot see a table that the transaction has created, and may have found the one that it hides.
	want.tables = slices.DeleteFunc(want.tables, func(t lockedTable) bool {
		return slices.ContainsFunc(f.names, func(key mtm.LockKey) bool { return key.Table.Name == t.Name })
	})
	return f.lockNeeds(ctx, nil, n, r.creator, want)
}

// watchUndone releases the locks of nested DDL that was rolled back, until ctx ends. No message of PostgreSQL reports that.
func (f *Feature) watchUndone(ctx context.Context) {
	for f.holds() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(undoneEvery):
		}
		if committing, _ := f.Owner.Committing(); committing {
			return
		}
		f.releaseEnded(true)
	}
}
