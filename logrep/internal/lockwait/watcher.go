package lockwait

import (
	"context"
	"time"

	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
)

// lookTimeout bounds one call of Watcher.Look, including the time to connect.
const lookTimeout = 5 * time.Second

// Watcher keeps a Session open between checks of lock waits, and connects on demand. It is not safe for concurrent use.
type Watcher struct {
	cfg       logrep.Config
	questions Questions
	session   Session
}

// NewWatcher returns a Watcher that is not connected yet. Each session that it opens prepares the statements in questions.
func NewWatcher(cfg logrep.Config, questions Questions) *Watcher {
	return &Watcher{cfg: cfg, questions: questions}
}

// Look calls look with a Session and a time limit. After an error it closes the session, so the next call opens a new one.
func (w *Watcher) Look(ctx context.Context, look func(context.Context, Session) error) error {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	err := w.Open(ctx)
	if err == nil {
		err = look(ctx, w.session)
	}
	if err != nil {
		w.Close()
	}
	return err
}

// Open connects, unless a session is open. Look does so by itself, so only a caller that allows more time for connecting needs Open.
func (w *Watcher) Open(ctx context.Context) error {
	if w.IsOpen() {
		return nil
	}
	conn, err := w.cfg.Connect(ctx, pgpool.LockWaits, nil)
	if err != nil {
		return err
	}
	if w.session, err = Prepare(ctx, conn, w.questions); err != nil {
		postgres.CloseConn(conn)
	}
	return err
}

// IsOpen reports whether the Watcher has a session. PostgreSQL may have ended that session since its last use.
func (w *Watcher) IsOpen() bool { return w.session.Conn != nil }

// Close ends the session, if there is one. The Watcher can still be used.
func (w *Watcher) Close() {
	if w.IsOpen() {
		postgres.CloseConn(w.session.Conn)
		w.session = Session{}
	}
}
