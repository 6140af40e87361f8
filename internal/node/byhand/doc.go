// Package byhand notices that somebody has committed or rolled back one of mtm's prepared transactions on a direct connection.
//
// The state machine takes a transaction that is no longer prepared to have ended as it ordered. This package checks that against how
// PostgreSQL did end it, which its log tells: at a start for the time in which no mtmd ran (start.go), and then as it happens
// (ledger.go). It reports an incident where the two differ. It only ever makes the state machine treat a transaction as still prepared,
// so the cluster decides it as if nobody had touched it.
//
// The log does not say who ran a COMMIT PREPARED. So the other nodes are asked about what a start presumes committed (confirm.go).
// Users' prepared transactions have no outcome until a user orders one, so ending one by hand is always reported (user.go).
package byhand
