// Package session is the state machine of one client's session in the replicated database. It is pure: the client's bytes, PostgreSQL's
// messages, the results of calls, aborts and ticks go in (input.go); bytes for both sides, calls and signals come out (effects.go). Package
// gateway has the driver.
//
// # States
//
// A state is a method, and the session is in exactly one: Session.next. A state does its work, and names its successor together with the
// event to wait for (type wait). The states are grouped in tasks, of which each is a small type with the fields that only it needs:
//
//	receive      waits for a request, and gathers its messages (receive.go)
//	  check      admits and plans a request, and chooses its plan.Way (request.go, catchup.go)
//	  direct     Forward, Guarded, Unguarded; a statement that a job replaces (direct.go)
//	  wrapped    Wrapped: a block of the gateway's, repeated after a conflict (wrapped.go)
//	  script     Stepwise: transaction control, DDL and pipelines (script.go)
//	    checkSyntax    first, for a Query of several statements (syntax.go)
//	    trial          a statement of wrapped or script that may have to run again within its block (trial.go)
//	    calling        a statement of wrapped or script that may commit by itself (hooks.go, procedure.go)
//	    commit         finds out how a block commits (commit.go)
//	      runCursors     runs the queries of cursors WITH HOLD before the cluster decides (cursors.go)
//	      distribution   permit, PREPARE TRANSACTION, outcome (distribution.go)
//	  finish     sends the client its ReadyForQuery (request.go)
//	close        returns an unused commit permit, and tells the client why the session ends (close.go)
//
// A request is a Query, a FunctionCall, or the extended messages up to a Sync. It is answered to its end before the next one begins.
// A statement such as VACUUM at the start of a pipeline is a request of its own, without a Sync (names.runsApart).
//
// # Invariants
//
//   - Only finish sends a ReadyForQuery: one for each Query, FunctionCall and Sync.
//   - Only distribution asks for a commit permit. The result of each permit is reported exactly once, by distribution or by close.
//   - Nothing is written to PostgreSQL while a cancel request is in flight, since the request could cancel the new statement.
//   - This package never runs COMMIT PREPARED.
//   - No message is buffered whole because a client says that it is long, except a Parse, a CALL, and a Query up to statement.MaxText.
//   - No Sync or Query ends a writable transaction that has no block (backend.Line.Bare).
package session
