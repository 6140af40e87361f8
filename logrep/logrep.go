package logrep

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/apply"
	"mtm/logrep/capture"
	"mtm/logrep/internal/executor"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/slots"
	"mtm/logrep/recovery"
)

// The types of this package are defined here, not aliased, so that what the inner packages export to each other is no part of its API.

// Capture decodes the transactions that clients prepared on this node from the logical slot, and delivers them as payloads.
type Capture struct{ *capture.Capture }

// Applier runs and prepares the transactions of other nodes.
type Applier struct{ *apply.Applier }

// Finisher commits and rolls back prepared transactions.
type Finisher struct{ *apply.Finisher }

// Recoverer commits the transactions that this node missed, as another node (the donor) sends them.
type Recoverer struct{ *recovery.Recoverer }

// CaptureSink receives the results of a Capture.
type CaptureSink capture.CaptureSink

// ApplySink receives the results of an Applier.
type ApplySink apply.ApplySink

// FinishSink receives the results of a Finisher.
type FinishSink apply.FinishSink

// RecoverSink receives the results of a Recoverer.
type RecoverSink recovery.RecoverSink

// Estate is the startup state: what the daemon's previous process left in PostgreSQL.
type Estate recovery.Estate

// Sink receives the results of Capture, Applier and Finisher.
type Sink interface {
	CaptureSink
	ApplySink
	FinishSink
}

// ErrPayload reports a malformed payload.
var ErrPayload = payload.ErrPayload

// NewCapture calls [capture.NewCapture].
func NewCapture(cfg Config, sink CaptureSink) *Capture {
	return &Capture{capture.NewCapture(cfg.inner(), sink)}
}

// NewFollower calls [capture.Capture.Follower].
func NewFollower(home *Capture, id mtm.DatabaseID, sink CaptureSink) *Capture {
	return &Capture{home.Follower(id, sink)}
}

// NewApplier calls [apply.NewApplier].
func NewApplier(cfg Config, sink ApplySink) *Applier {
	return &Applier{apply.NewApplier(cfg.inner(), sink)}
}

// NewFinisher calls [apply.NewFinisher].
func NewFinisher(cfg Config, sink FinishSink) *Finisher {
	return &Finisher{apply.NewFinisher(cfg.inner(), sink)}
}

// NewRecoverer calls [recovery.NewRecoverer].
func NewRecoverer(cfg Config, sink RecoverSink) *Recoverer {
	return &Recoverer{recovery.NewRecoverer(cfg.inner(), sink)}
}

// Inherit calls [recovery.Inherit].
func Inherit(ctx context.Context, cfg Config) (Estate, error) {
	e, err := recovery.Inherit(ctx, cfg.inner())
	return Estate(e), err
}

// Committed calls [capture.Committed].
func Committed(ctx context.Context, cfg Config, xid uint64) (bool, error) {
	return capture.Committed(ctx, cfg.inner(), xid)
}

// CreateSlot creates the logical slot that Capture reads, with two-phase decoding, and returns its consistent point. It waits for every
// transaction that is open or prepared on the server. The publication must exist when Capture starts. An existing slot is an error (42710).
func CreateSlot(ctx context.Context, cfg Config) (mtm.LSN, error) {
	return slots.CreateSlot(ctx, cfg.inner())
}

// DropSlot drops the slot, and terminates its reader. A slot that does not exist is no error.
func DropSlot(ctx context.Context, cfg Config) error { return slots.DropSlot(ctx, cfg.inner()) }

// Describe returns one line for each of the first limit messages of p, for logs and tests.
func Describe(p mtm.Payload, spills Spills, limit int) ([]string, error) {
	return payload.Describe(p, innerSpills(spills), limit)
}

// Own opens a session for mtm itself, without the timeouts and login event triggers that apply to clients. connect must use conf, and may
// be called twice.
func Own[C any](conf *pgconn.Config, connect func() (C, error)) (C, error) {
	return pgpool.Open(context.Background(), pgpool.Foreign, conf, connect)
}

// InTurn wraps dial so that its connections call turn before they send Terminate. Connections that use TLS do not call it.
func InTurn(dial pgconn.DialFunc, turn func()) pgconn.DialFunc { return pgpool.InTurn(dial, turn) }

// HideConnInfo removes the connection string, which may contain a password, from an error of pgx.ParseConfig.
func HideConnInfo(err error) error { return postgres.HideConnInfo(err) }

// NeedsPath reports whether err comes from a function that did not find an object that it names without a schema.
func NeedsPath(err error) bool { return executor.NeedsPath(err) }

// Severity returns the level at which to log err: DEBUG if PostgreSQL is down or starting, which its monitor reports once; otherwise WARN.
func Severity(err error) slog.Level { return postgres.Severity(err) }
