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

// The engine notices that somebody has committed or rolled back one of mtm's prepared transactions on a direct connection.
//
// The state machine takes a transaction that is no longer prepared to have ended as it ordered. The Ledger checks that against how
// PostgreSQL did end it, which its log tells: at a start for the time in which no mtmd ran (start.go), and then as it happens
// (ledger.go). It reports an incident where the two differ. It only ever makes the state machine treat a transaction as still prepared,
// so the cluster decides it as if nobody had touched it.
//
// The log does not say who ran a COMMIT PREPARED. So the other nodes are asked about what a start presumes committed (confirm.go).
// Users' prepared transactions have no outcome until a user orders one, so ending one by hand is always reported (user.go).

// usersWait bounds the look at users' prepared transactions at a start.
const usersWait = 2 * time.Second

// incident reports a change of this node's PostgreSQL that the cluster has not made.
func (e *Engine) incident(text string) {
	e.cfg.Metrics.Incident.Inc()
	e.cfg.Log.Error("incident: unreplicated write bypassed the gateway", events.Key, overview.EventIncident, "what", text)
	e.cfg.Incident(text)
}

// checkEnds finds out what was ended by hand while no mtmd ran, and returns what the state machine must start with as prepared.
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
	// Now, because recovery may bring the order that removes the trace. After a failure the monitor's first look does it.
	ctx, cancel := context.WithTimeout(ctx, usersWait)
	defer cancel()
	if conn, err := e.cfg.Connect(ctx, pgpool.Start); err == nil {
		_ = r.users.Check(ctx, conn)
		localpg.CloseNow(conn)
	}
	return held, nil
}

// UsersCheck is Restored.CheckUsers for another database.
func (e *Engine) UsersCheck() func(context.Context, *pgx.Conn) error {
	return (&Users{Incident: e.incident}).Check
}

// ConfirmPresumed asks the other nodes about what the start presumed committed. It returns when that is done.
func (r *Restored) ConfirmPresumed(ctx context.Context, ask AskFunc) error {
	return r.ledger.Confirm(ctx, r.presumed, ask)
}

// CheckUsers reports the prepared transactions of users that were ended by hand. It is to be called every few seconds, by one goroutine.
func (r *Restored) CheckUsers(ctx context.Context, conn *pgx.Conn) error {
	return r.users.Check(ctx, conn)
}
