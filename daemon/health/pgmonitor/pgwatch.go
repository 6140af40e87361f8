package pgmonitor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

const (
	pgPing     = time.Second           // between two questions to an idle PostgreSQL
	pgPatience = 3 * time.Second       // for an answer; long, since a busy machine is no dead one
	pgRetry    = 20 * time.Millisecond // between two attempts to reach one that is away

	// pgLocked is how long PostgreSQL may do nothing that needs its catalogs before this node leaves the cluster, whose commits wait for it. Before that, what is
	// in the way gives way (capture.Capture.Attend).
	pgLocked = 12 * time.Second
	// pgLockedEnd is how long until all that clients of this node do is ended, too. PostgreSQL cannot end what is prepared while VACUUM FULL has locked pg_class,
	// and so waits for it for ever. Who rewrites that much of the catalogs does it on a direct connection.
	pgLockedEnd = 30 * time.Second
)

// errLocked is told to them.
var errLocked = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "multimaster node is not online: its system catalogs stay locked",
	Detail: "VACUUM FULL, CLUSTER or REINDEX waits for a transaction that has read or changed them, and blocks all other sessions.",
	Hint:   "Repeat it when no transaction stays open for long, or for single tables.",
}

// silenceError is for how long a PostgreSQL that runs has not answered.
type silenceError time.Duration

func (e silenceError) Error() string { return fmt.Sprintf("no answer for %v", time.Duration(e)) }

// Is makes it a timeout, like that of a new connection to such a server.
func (silenceError) Is(target error) bool { return target == context.DeadlineExceeded }

// pgWatch takes this node out of the cluster while its PostgreSQL is away: without it, it can neither vote nor read, and
// as long as it looks alive the others wait for its votes. A session of ours breaks the moment PostgreSQL dies.
type pgWatch struct {
	connect func(context.Context) (*pgx.Conn, error)
	late    func() time.Duration  // how long PostgreSQL owes an answer that needs its catalogs
	stuck   func() error          // why it cannot commit, though it answers
	met     func(context.Context) // looks at a server that was away, before the node returns; may be nil
	suspend func(error)
	resume  func()
	end     func(*mtm.Error) // all that clients do
	again   func()           // there is a new session in place of one that broke: others may have, too
	log     *slog.Logger
	silence time.Duration // extends pgPatience

	away, ended bool
}

// Run watches until ctx ends.
func (w *pgWatch) Run(ctx context.Context) error {
	for {
		conn, err := w.open(ctx)
		if final(err) {
			return err
		}
		if err == nil {
			if w.met != nil && w.away {
				w.met(ctx)
			}
			if w.stuck() == nil {
				w.back()
			}
			w.again()
			err = w.watch(ctx, conn)
			localpg.CloseNow(conn)
			if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
				err = silenceError(max(pgPatience, w.silence))
			} else if ctx.Err() == nil {
				continue // this session may have ended alone
			}
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		w.leave(err)
		select {
		case <-time.After(pgRetry):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (w *pgWatch) leave(err error) {
	if !w.away {
		w.log.Error("PostgreSQL is unavailable: this node leaves the cluster until it is back", events.Key, overview.EventPostgres, logkey.Error, err)
		w.suspend(fmt.Errorf("PostgreSQL is unavailable: %w", err))
		w.away = true
	}
}

func (w *pgWatch) back() {
	if w.away {
		w.log.Info("PostgreSQL is back", events.Key, overview.EventPostgres)
		w.resume()
		w.away, w.ended = false, false
	}
}

func (w *pgWatch) open(ctx context.Context) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, max(pgPatience, w.silence))
	defer cancel()
	return w.connect(ctx)
}

// watch returns when the session breaks or PostgreSQL gives no answer.
func (w *pgWatch) watch(ctx context.Context, conn *pgx.Conn) error {
	for {
		idle, cancel := context.WithTimeout(ctx, pgPing)
		_, err := conn.WaitForNotification(idle) // there is none: it ends by the time, or with the session
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		answer, cancel := context.WithTimeout(ctx, max(pgPatience, w.silence))
		err = conn.Ping(answer) // needs no catalog: a session can lock those against everybody
		cancel()
		if err != nil {
			return err
		}
		if err := w.stuck(); err != nil {
			w.leave(err)
		} else {
			w.heed(w.late())
		}
	}
}

// heed deals with a PostgreSQL that answers, but has done nothing that needs its catalogs for a time.
func (w *pgWatch) heed(late time.Duration) {
	switch {
	case late < pgLocked:
		w.back()
	case !w.away:
		w.leave(fmt.Errorf("its system catalogs have been locked for %v: cancel the session that runs VACUUM FULL, CLUSTER or REINDEX of them, or of the whole database",
			late.Round(time.Second)))
	case late > pgLockedEnd && !w.ended:
		w.log.Warn("PostgreSQL's system catalogs remain locked: aborting client work")
		w.end(errLocked)
		w.ended = true
	}
}
