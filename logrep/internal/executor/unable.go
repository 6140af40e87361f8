package executor

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
	"mtm/logrep/internal/postgres"
)

// This file decides which failures to apply a remote transaction, such as conflicts, can occur on a healthy node. Any other failure is marked as
// mtm.Error.Unable, since this node may be damaged. If a majority of the nodes can prepare the transaction, they may exclude this node and commit;
// otherwise the transaction fails.

// ApplyError is err as the origin's client will see it. node is this one. Failures that another try may not meet get
// 40001; real ones keep PostgreSQL's code. It tells of err and does not wrap it: a cause is appended to the DETAIL on the way.
func ApplyError(node mtm.NodeID, err error) *mtm.Error {
	e := tell(node, err)
	e.Unable = isUnable(err)
	if st, is := errors.AsType[*stmtError](err); is {
		e.NodeFault = nodeFault(st.err)
	}
	return e
}

// nodeFault reports whether a failure is certainly the server's, so that the transaction may wait for its end even where no majority says so.
func nodeFault(e *pgconn.PgError) bool {
	switch e.Code {
	case "53000", "53100", "53300", "58030", "XX001", "XX002": // files, space, connections, I/O, damaged pages
		return true
	case mtm.CodeTooManyPrepared: // or out of memory, or of locks
		return e.Routine == "MarkAsPreparing"
	}
	return strings.HasPrefix(e.Code, "57P")
}

func isUnable(err error) bool {
	if _, is := errors.AsType[*excusedError](err); is {
		return false
	}
	// Among mtm's own errors, two are no sign of a damaged node: a serialization failure, and SQLSTATE 55000, which means that an operator has
	// manually ended a user's prepared transaction on this node.
	if own, is := errors.AsType[*mtm.Error](err); is {
		return own.Code != mtm.CodeSerialization && own.Code != "55000"
	}
	code := postgres.SQLState(err)
	return !strings.HasPrefix(code, "40") && code != "55P03" // Conflicts (class 40) and unavailable locks (55P03) also occur on healthy nodes.
}

// excusedError wraps an apply failure that healthy nodes can have too, as with regclass columns, so that it does not get this node excluded.
type excusedError struct{ error }

func (e *excusedError) Unwrap() error { return e.error }

// valueErrorClasses are the SQLSTATE classes that a row's values can cause: through a type, a constraint, a name, a size limit, or a
// user's function.
var valueErrorClasses = []string{"22", "23", "42", "54", "P0"}

const buildsSQL = `SELECT FROM pg_catalog.pg_index x JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid
	WHERE x.indrelid = pg_catalog.to_regclass($1) AND pg_catalog.starts_with(i.relname, '_mtm_')`

// Excuse wraps the apply failure err so that it is not blamed on this node, if it may come from something that differs between healthy nodes: the
// OIDs in a column of a type such as regclass, or an index that is being built concurrently. The transaction must have been rolled back.
func (s *Session) Excuse(ctx context.Context, err error) error {
	rel, missing := missingRow(err)
	if !missing {
		st, is := errors.AsType[*stmtError](err)
		// Any error that a row's values cannot cause suggests that this node is damaged, and may get it excluded from the cluster. That includes all
		// from PostgreSQL's storage manager (md.c), although wrong file permissions give 42501, like a missing SQL privilege.
		if !is || st.rel == nil || !slices.Contains(valueErrorClasses, st.err.Code[:2]) || st.err.File == "md.c" {
			return err
		}
		rel = st.rel
	}
	if rel.facts != nil && len(rel.facts.Aliases) > 0 {
		return &excusedError{err}
	}
	if missing {
		return err
	}
	if rows, failed := postgres.Query(ctx, s.Conn, buildsSQL, rel.name); failed == nil && len(rows) > 0 {
		return &excusedError{err}
	}
	return err
}
