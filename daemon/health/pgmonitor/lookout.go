package pgmonitor

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/daemon/localpg"
	"mtm/internal/process/retry"
	"mtm/logrep/capture"
)

var taskNote = retry.Task{Failure: "could not persist the journal position in PostgreSQL", Hint: retry.SeePostgres, Slow: true}

var taskLook = retry.Task{Failure: "could not check for sessions that block logical decoding", Hint: retry.SeePostgres}

// lookout asks PostgreSQL how far it is and who keeps it from decoding. Both need its catalogs, which a session can lock against everybody: so a late answer
// does not say that PostgreSQL is dead, but that it is of no use. It is waited for as long as it takes: a session that waits for a lock stays when we leave it.
type lookout struct {
	connect func(context.Context) (*pgx.Conn, error)
	capture *capture.Capture
	admit   func(context.Context, *pgconn.PgConn) error
	due     func() bool                            // a note
	note    func(context.Context, *pgx.Conn) error // has PostgreSQL keep how far the journal is
	log     *slog.Logger
	asked   atomic.Pointer[time.Time] // when the question was that has no answer yet; nil: all have
}

// late is how long PostgreSQL owes an answer.
func (l *lookout) late() time.Duration {
	asked := l.asked.Load()
	if asked == nil {
		return 0
	}
	return time.Since(*asked)
}

// Run asks once per pgPing until ctx ends, or PostgreSQL is found to be an older copy.
func (l *lookout) Run(ctx context.Context) error {
	for {
		err := l.look(ctx)
		if final(err) {
			return err
		}
		if ctx.Err() == nil {
			taskLook.Failed(l.log, err)
		}
		select {
		case <-time.After(localpg.Retry):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// look returns when its session breaks.
func (l *lookout) look(ctx context.Context) error {
	var conn *pgx.Conn
	err := l.ask(func() (err error) {
		conn, err = l.connect(ctx)
		return err
	})
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	for {
		err := l.ask(func() error {
			if err := errors.Join(l.capture.Unblock(ctx, conn.PgConn()), l.admit(ctx, conn.PgConn()), l.capture.CheckPublication(ctx, conn.PgConn())); err != nil {
				return err
			}
			return l.noteJournal(ctx, conn)
		})
		if err != nil {
			return err
		}
		select {
		case <-time.After(retry.Until(pgPing)):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// noteJournal writes a note if one is due. Only a session that broke is an error: the next note makes up for one that failed.
func (l *lookout) noteJournal(ctx context.Context, conn *pgx.Conn) error {
	if !l.due() {
		return nil
	}
	err := l.note(ctx, conn)
	if conn.IsClosed() {
		return err
	}
	if err != nil {
		taskNote.Failed(l.log, err)
	} else {
		taskNote.Succeeded(l.log)
	}
	return nil
}

// ask runs question. If that has taken too long, the next is late for the same reason.
func (l *lookout) ask(question func() error) error {
	now := time.Now()
	l.asked.CompareAndSwap(nil, &now)
	err := l.capture.Attend(question)
	if !pgconn.Timeout(err) {
		l.asked.Store(nil)
	}
	return err
}
