// Package retry makes a loop that keeps failing visible to operators. The loop reports each failure to its Task, with the logger that it
// has anyway. If that logger is a Board's, the Board knows which tasks are stuck, and the node shows them in its status and events.
//
// A failure that does not recur is forgotten by itself, so a loop that ends or recovers without a word leaves no warning behind.
package retry

import (
	"context"
	"log/slog"
)

// Task is something that a loop tries until it succeeds.
type Task struct {
	Failure string     // what went wrong, such as "could not elect a leader"
	Hint    string     // the way out, for an operator
	Level   slog.Level // of a failure in the log
	Slow    bool       // failures may be further apart than Lapse, so only Succeeded ends them
}

// SeePostgres is the Hint of a task that needs nothing but a working PostgreSQL.
const SeePostgres = "Remove the cause; the log of this node's PostgreSQL may say more. mtmd then goes on by itself."

// Failed logs that an attempt has failed, and that another will follow. attrs are as those of slog.
func (t Task) Failed(log *slog.Logger, err error, attrs ...any) {
	t.FailedAs(log, t.Level, "error", err, attrs...)
}

// FailedAs is Failed with another level, and another log key for the error.
func (t Task) FailedAs(log *slog.Logger, level slog.Level, key string, err error, attrs ...any) {
	if h, ok := log.Handler().(handler); ok && !h.board.failed(t, level, err) {
		level = slog.LevelDebug
	}
	log.With(attrs...).Log(context.Background(), level, t.Failure+"; retrying", key, err)
}

// Succeeded ends the task's failures at once.
func (t Task) Succeeded(log *slog.Logger) {
	if h, ok := log.Handler().(handler); ok {
		h.board.succeeded(t)
	}
}

// handler carries a Board to the loops.
type handler struct {
	slog.Handler
	board *Board
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.board}
}

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.board}
}
