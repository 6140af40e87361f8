// Package gateway is the PostgreSQL that clients see. It is a proxy of the wire protocol that turns each commit of a writing transaction into
// PREPARE TRANSACTION 'mtm-…', under a permit of the coordinator, and answers the client when the outcome of that transaction is known.
//
// This package has the Server, its Config, and the driver, which owns a session's sockets, goroutines and timer (driver.go, calls.go). Package api
// has the types that the rest of mtmd shares with the packages under internal, which make the decisions:
//
//	login      from accept to an open session: limits, TLS, rules, authentication, routing
//	plan       pure: from a statement and the session's state to its steps, and to how it commits
//	session    pure: the state machine that carries plans out
//	feature/*  each adds steps to plans: DDL, locks, indexes, notifications and more; features.go lists them
//	backend    pure: the messages for PostgreSQL, and the answers that it owes
//	reply      pure: the messages for the client, which can be held back
//	catalog    what the user's functions and triggers may do
//	relay      the sessions of other databases
//	own        the gateway's own connection
//	wire       the protocol's messages
//
// A statement is not parsed: package statement looks at its tokens. What that cannot tell runs as if it wrote, and alone.
package gateway
