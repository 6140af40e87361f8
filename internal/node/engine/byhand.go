package engine

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/internal/base/pgpool"
	"mtm/internal/node/events"
	"mtm/internal/node/localpg"
	"mtm/internal/node/logkey"
	"mtm/internal/operator/overview"
	"mtm/logrep"
)

// The engine detects that somebody has committed or rolled back one of mtm's prepared transactions by hand, on a direct connection.
//
// The state machine assumes that a transaction that is no longer prepared has ended as it ordered. The Ledger checks that against the WAL: at
// startup for the time in which no mtmd ran (start.go), and then continuously (ledger.go). It reports an incident where the two differ. Its only
// effect on the state machine is to present a transaction as still prepared, so the cluster decides it as if nobody had touched it.
//
// The WAL does not say who ran a COMMIT PREPARED, so the other nodes are asked about the transactions that startup presumes committed
// (confirm.go). Users' prepared transactions have no outcome until a user orders one, so ending one by hand is always reported (user.go).

// usersWait is the timeout for checking, at startup, whether users' prepared transactions were ended on a direct connection.
const usersWait = 2 * time.Second

// incident logs, counts and records a change to this node's PostgreSQL that bypassed replication.
func (e *Engine) incident(text string) {
	e.cfg.Metrics.Incident.Inc()
	e.cfg.Log.Error("incident: unreplicated write bypassed the gateway", events.Key, overview.EventIncident, "what", text)
	e.cfg.Incident(text)
}

// checkEnds finds the prepared transactions that were ended on a direct connection while no mtmd ran. It returns the transactions that the state
// machine must treat as prepared when it starts.
func (e *Engine) checkEnds(ctx context.Context, r *Restored) (held []mtm.GID, err error) {
	ends, err := logrep.PeekEnds(ctx, r.from.Logrep)
	if err != nil {
		e.cfg.Log.Warn("could not check whether prepared transactions were ended on a direct connection while mtmd was down; if any was, run mtmctl verify",
			logkey.Error, err)
	}
	r.ledger, r.users = NewLedger(e.cfg.Journal, e.incident, e.cfg.Log), &Users{Incident: e.incident}
	held, r.presumed, err = r.ledger.Start(e.cfg.NodeID, r.node, r.prepared, ends)
	if err != nil {
		return nil, err
	}
	// Check users' prepared transactions now, because recovery may replay their COMMIT or ROLLBACK PREPARED, which removes the evidence. If this
	// check fails, the monitor's first periodic check makes up for it.
	ctx, cancel := context.WithTimeout(ctx, usersWait)
	defer cancel()
	if conn, err := e.cfg.Connect(ctx, pgpool.Start); err == nil {
		_ = r.users.Check(ctx, conn)
		localpg.CloseNow(conn)
	}
	return held, nil
}

// UsersCheck returns a function that reports an incident for each transaction that a user prepared through mtm, and that was then committed or
// rolled back directly in PostgreSQL. Each replicated database needs its own such function; the home database has Restored.CheckUsers.
func (e *Engine) UsersCheck() func(context.Context, *pgx.Conn) error {
	return (&Users{Incident: e.incident}).Check
}

// ConfirmPresumed asks the other nodes about the transactions that startup presumed committed, and reports an incident for each that they
// aborted. It blocks until all are answered (see Ledger.Confirm).
func (r *Restored) ConfirmPresumed(ctx context.Context, ask AskFunc) error {
	return r.ledger.Confirm(ctx, r.presumed, ask)
}

// CheckUsers reports an incident for each user's prepared transaction that was ended on a direct connection. Call it every few
// seconds, from one goroutine.
func (r *Restored) CheckUsers(ctx context.Context, conn *pgx.Conn) error {
	return r.users.Check(ctx, conn)
}
