package lockwait

import (
	"context"
	"time"

	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/postgres"
)

// lookTimeout bounds one look, with its connection.
const lookTimeout = 5 * time.Second

// Watcher keeps a Session from one look to the next. It connects on demand. One goroutine uses it.
type Watcher struct {
	cfg       postgres.Config
	questions Questions
	session   Session
}

// NewWatcher does not connect yet. Each of its sessions prepares questions.
func NewWatcher(cfg postgres.Config, questions Questions) *Watcher {
	return &Watcher{cfg: cfg, questions: questions}
}

// Look runs look with a time limit. After an error the session is closed, and the next look has a new one.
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

// Open connects, unless there is a session. Only a caller that allows more time for that than Look does needs it.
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

// IsOpen reports whether a session is kept. PostgreSQL may have ended it since the last look.
func (w *Watcher) IsOpen() bool { return w.session.Conn != nil }

// Close ends the session, if there is one. The Watcher can still be used.
func (w *Watcher) Close() {
	if w.IsOpen() {
		postgres.CloseConn(w.session.Conn)
		w.session = Session{}
	}
}
