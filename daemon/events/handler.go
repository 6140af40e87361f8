package events

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	"mtm/admin/overview"
	"mtm/internal/text/public"
)

// Logger returns a logger that writes to the one given to Open, and also records each message that has the attribute Key.
func (l *Log) Logger() *slog.Logger { return slog.New(handler{log: l, next: l.logger.Handler()}) }

type handler struct {
	log   *Log
	next  slog.Handler
	attrs []slog.Attr
}

// Enabled implements slog.Handler. Events are recorded whatever the log's level is.
func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || h.next.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h handler) Handle(ctx context.Context, r slog.Record) error {
	attrs := slices.AppendSeq(slices.Clone(h.attrs), r.Attrs)
	if at := slices.IndexFunc(attrs, func(a slog.Attr) bool { return a.Key == Key }); at >= 0 {
		kind := overview.EventKind(attrs[at].Value.String())
		h.log.Record(overview.Event{Kind: kind, Severity: severityOf(r.Level), Message: describe(r.Message, slices.Delete(attrs, at, at+1))})
	}
	if !h.next.Enabled(ctx, r.Level) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{log: h.log, next: h.next.WithAttrs(attrs), attrs: slices.Concat(h.attrs, attrs)}
}

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler {
	return handler{log: h.log, next: h.next.WithGroup(name), attrs: h.attrs}
}

func describe(message string, attrs []slog.Attr) string {
	if len(attrs) == 0 {
		return message
	}
	parts := make([]string, len(attrs))
	for i, a := range attrs {
		text := a.Value.Resolve().String()
		if err, is := a.Value.Any().(error); is {
			text = public.Text(err)
		}
		parts[i] = a.Key + ": " + text
	}
	return message + " (" + strings.Join(parts, ", ") + ")"
}

func severityOf(level slog.Level) overview.Severity {
	switch {
	case level >= slog.LevelError:
		return overview.Critical
	case level >= slog.LevelWarn:
		return overview.Warn
	}
	return overview.Notice
}
