package logrep

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/logrep/apply"
	"mtm/logrep/capture"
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

// CaptureSink receives the local transactions that a Capture has decoded from the WAL, to be sent to the other nodes.
type CaptureSink capture.CaptureSink

// ApplySink is told whether each transaction of another node was prepared here, and which locks it waits for.
type ApplySink apply.ApplySink

// FinishSink is told when a requested COMMIT PREPARED or ROLLBACK PREPARED has completed.
type FinishSink apply.FinishSink

// RecoverSink is told how far this node has durably caught up on missed transactions, and which client sessions block that work.
type RecoverSink recovery.RecoverSink

// Estate is what the daemon finds in PostgreSQL at startup, such as transactions that are still prepared, and how far the node had caught up.
type Estate recovery.Estate

// Sink receives the results of normal replication: decoded local transactions, prepared remote ones, and completed commits and rollbacks.
type Sink interface {
	CaptureSink
	ApplySink
	FinishSink
}

// ErrPayload reports a malformed payload.
var ErrPayload = payload.ErrPayload

// NewCapture returns a Capture, which decodes this node's transactions from the logical slot and delivers them to sink. Nothing happens before Run.
func NewCapture(cfg Config, sink CaptureSink) *Capture {
	return &Capture{capture.NewCapture(cfg.inner(), sink)}
}

// NewFollower returns a Capture that decodes the transactions of a further replicated database, id. Only the cluster's main database has a
// permanent slot, and home must be its Capture. A temporary copy of that slot is made in database id, and decodes that database from the same WAL
// position. See [capture.Capture.Follower].
func NewFollower(home *Capture, id mtm.DatabaseID, sink CaptureSink) *Capture {
	return &Capture{home.Follower(id, sink)}
}

// NewApplier returns an Applier, which runs and prepares other nodes' transactions, and reports the results to sink. Nothing happens before Run.
func NewApplier(cfg Config, sink ApplySink) *Applier {
	return &Applier{apply.NewApplier(cfg.inner(), sink)}
}

// NewFinisher returns a Finisher, which commits or rolls back prepared transactions, and reports each to sink. Nothing happens before Run.
func NewFinisher(cfg Config, sink FinishSink) *Finisher {
	return &Finisher{apply.NewFinisher(cfg.inner(), sink)}
}

// NewRecoverer returns a Recoverer, which commits the transactions that this node missed, and reports its progress to sink.
// Nothing happens before Run.
func NewRecoverer(cfg Config, sink RecoverSink) *Recoverer {
	return &Recoverer{recovery.NewRecoverer(cfg.inner(), sink)}
}

// Inherit terminates the sessions that the daemon's previous process left in PostgreSQL, and returns the startup state, such as the transactions that
// are still prepared. See [recovery.Inherit].
func Inherit(ctx context.Context, cfg Config) (Estate, error) {
	e, err := recovery.Inherit(ctx, cfg.inner())
	return Estate(e), err
}

// Committed reports whether PostgreSQL has committed transaction xid, which a client's session kept open because it could not be prepared. It first
// terminates that session if it still exists, so that the answer is final. See [capture.Committed].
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
// be called several times.
func Own[C any](conf *pgconn.Config, connect func() (C, error)) (C, error) {
	return pgpool.Open(context.Background(), pgpool.Foreign, conf, connect)
}

// InTurn wraps dial so that its connections call turn, which may block, before they send Terminate. A stopping node can thus stagger its backends'
// exits, which would stall the machine if they came at once. Connections that use TLS do not call turn.
func InTurn(dial pgconn.DialFunc, turn func()) pgconn.DialFunc { return pgpool.InTurn(dial, turn) }

// HideConnInfo removes the connection string, which may contain a password, from an error of pgx.ParseConfig.
func HideConnInfo(err error) error { return postgres.HideConnInfo(err) }

// NeedsPath reports whether err comes from a function that did not find an object that it names without a schema.
func NeedsPath(err error) bool { return pgpool.NeedsPath(err) }

// Severity returns the level at which to log err: DEBUG if PostgreSQL is down or starting, which its monitor reports once; otherwise WARN.
func Severity(err error) slog.Level { return postgres.Severity(err) }
