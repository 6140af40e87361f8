package engine

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/logrep/capture"
)

// The engine detects that somebody has committed or rolled back one of mtm's prepared transactions by hand, on a direct connection.
//
// The state machine assumes that only mtmd runs COMMIT and ROLLBACK PREPARED for these transactions. The type Ledger compares the commands that the
// state machine has asked for with those in the WAL: at startup for the time in which no mtmd ran (start.go), and then continuously (ledger.go).
// Where they differ, it reports to the operator that the nodes' data may differ (an incident). It never changes the cluster's outcome: the state
// machine is told that a transaction which was ended here by hand is still prepared, so the nodes decide it as if nobody had touched it.
//
// The WAL does not say who ran a COMMIT PREPARED, so the other nodes are asked about the transactions that startup presumes committed (confirm.go).
// Users' prepared transactions have no outcome until a user orders one, so ending one by hand is always reported (user.go).

// usersWait is the timeout for checking, at startup, whether users' prepared transactions were ended on a direct connection.
const usersWait = 2 * time.Second

// incident logs, counts and records a change to this node's PostgreSQL that bypassed replication.
func (e *Engine) incident(database mtm.DatabaseID, text string) {
	e.cfg.Metrics.Incident.Inc()
	e.cfg.Log.Error("incident: unreplicated write bypassed the gateway", events.Key, overview.EventIncident, "what", text)
	e.cfg.Incident(database, text)
}

func (e *Engine) incidentsIn(database mtm.DatabaseID) func(text string) {
	return func(text string) { e.incident(database, text) }
}

// checkEnds finds the prepared transactions that somebody committed or rolled back directly in PostgreSQL while no mtmd ran. It returns those that
// the state machine must treat as prepared when it starts. They include undecided ones that were ended by hand, so that such a command on one node
// does not decide the outcome for the whole cluster.
func (e *Engine) checkEnds(ctx context.Context, r *Restored) (held []mtm.GID, err error) {
	ends, err := capture.PeekEnds(ctx, r.from.Logrep)
	if err != nil {
		e.cfg.Log.Warn("could not check whether prepared transactions were ended on a direct connection while mtmd was down; if any was, run mtmctl verify",
			logkey.Error, err)
	}
	r.ledger = NewLedger(e.cfg.Journal, e.incidentsIn(mtm.EveryDatabase), e.cfg.Log) // it knows transactions only by their GIDs
	r.users = &Users{Incident: e.incidentsIn(mtm.HomeDatabase)}
	held, r.presumed, err = r.ledger.Start(e.cfg.NodeID, r.node, r.prepared, ends)
	if err != nil {
		return nil, err
	}
	// Check now whether a user's prepared transaction was ended by hand, directly in PostgreSQL. Catching up may soon replay the cluster's own
	// COMMIT or ROLLBACK PREPARED for it, after which that can no longer be seen. If this check fails, the first periodic check makes up for it.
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
func (d Database) UsersCheck() func(context.Context, *pgx.Conn) error {
	return (&Users{Incident: d.incidentsIn(d.id)}).Check
}

// ConfirmPresumed asks the other nodes about the transactions that startup took for committed because they were no longer prepared, and had no
// outcome in the journal. If the cluster aborted one, somebody ended it here by hand, and the operator is told that the nodes' data may differ.
// ConfirmPresumed blocks until all are answered (see Ledger.Confirm).
func (r *Restored) ConfirmPresumed(ctx context.Context, ask AskFunc) error {
	return r.ledger.Confirm(ctx, r.presumed, ask)
}

// CheckUsers tells the operator of each transaction that a user prepared through mtmd, but that was then committed or rolled back directly in
// PostgreSQL. That ends it on this node only, so the nodes' data may differ. Call CheckUsers every few seconds, from one goroutine.
func (r *Restored) CheckUsers(ctx context.Context, conn *pgx.Conn) error {
	return r.users.Check(ctx, conn)
}
