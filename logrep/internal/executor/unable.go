package executor

import (
	"context"
	"errors"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/selfcheck"
	"mtm/logrep/internal/postgres"
)

// This file decides what a failure to apply a remote transaction says about this node. An error is only a suspicion: a user's code can fail in
// any way, on any one node. So the node takes the blame (mtm.Error.Unable) only after a check without such code has failed. An apply that runs
// none is such a check itself; package selfcheck has the others.

// Refusal is the ApplyError of job, with the blame. confirm reports whether the check for a suspicion finds a fault.
// unproven says that the node is suspected, and not blamed.
func Refusal(node mtm.NodeID, job *Job, err error, confirm func(selfcheck.Suspicion) bool) (e *mtm.Error, unproven bool) {
	if e = ApplyError(node, err); !isSuspicious(err) {
		return e, false
	}
	_, frozen := errors.AsType[*FrozenError](err) // the watchdog has checked that
	switch {
	case frozen, !isAboutValues(err) && confirm(selfcheck.Suspect(err)):
		e.Unable, e.NodeFault = true, true
	case job.Defines(): // it may run any code, and outvotes nobody
		e.Unable, e.NodeFault = true, false
	case job.RunsUserCode() || isInRoutine(err):
		e.NodeFault = false
	default:
		e.Unable = true
	}
	return e, !e.Unable
}

// isSuspicious reports whether err is none of the failures that healthy nodes have without a user's code.
func isSuspicious(err error) bool {
	if _, is := errors.AsType[*excusedError](err); is {
		return false
	}
	// Among mtm's own errors, two are no sign of a damaged node: a serialization failure, and SQLSTATE 55000, which means that an operator has
	// manually ended a user's prepared transaction on this node.
	if own, is := errors.AsType[*mtm.Error](err); is {
		return own.Code != mtm.CodeSerialization && own.Code != "55000"
	}
	code := pgpool.SQLState(err)
	// These are conflicts, unavailable locks, and size limits. A value's size depends on how each node has compressed it.
	return !strings.HasPrefix(code, "40") && code != pgpool.CodeLockTimeout && !strings.HasPrefix(code, "54")
}

// isInRoutine reports whether err arose in a function that is about no one table, such as those that follow a sequence or run deferred checks.
// They may have reached any table.
func isInRoutine(err error) bool {
	st, is := errors.AsType[*stmtError](err)
	return is && st.rel == nil && st.err.Where != ""
}

// excusedError wraps an apply failure that healthy nodes can have too, so that it does not get this node excluded.
type excusedError struct{ error }

func (e *excusedError) Unwrap() error { return e.error }

// valueErrorClasses are the SQLSTATE classes that a row's values can cause: through a type, a constraint, a name, or a
// user's function.
var valueErrorClasses = []string{"22", "23", "42", "P0"}

// isAboutValues reports whether a row's values can cause err. No check of the server would find its cause.
func isAboutValues(err error) bool {
	if _, missing := missingRow(err); missing {
		return true
	}
	// Wrong file permissions give 42501, like a missing SQL privilege, but in PostgreSQL's storage manager.
	st, is := errors.AsType[*stmtError](err)
	return is && slices.Contains(valueErrorClasses, st.err.Code[:2]) && st.err.File != "md.c"
}

const buildsSQL = `SELECT FROM pg_catalog.pg_index x JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid
	WHERE x.indrelid = pg_catalog.to_regclass($1) AND (NOT x.indisvalid OR pg_catalog.starts_with(i.relname, '_mtm_'))`

// Excuse wraps the apply failure err so that it is not blamed on this node, if it may come from an index that a concurrent build makes or
// has left. The transaction must have been rolled back.
func (s *Session) Excuse(ctx context.Context, err error) error {
	st, is := errors.AsType[*stmtError](err)
	if _, missing := missingRow(err); missing || !is || st.rel == nil || !isAboutValues(err) {
		return err
	}
	if rows, failed := postgres.Query(ctx, s.Conn, buildsSQL, st.rel.name); failed == nil && len(rows) > 0 {
		return &excusedError{err}
	}
	return err
}
