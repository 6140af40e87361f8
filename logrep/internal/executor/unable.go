package executor

import (
	"context"
	"errors"
	"slices"
	"strings"

	"mtm"
	"mtm/logrep/internal/postgres"
)

// This file decides which failures to apply a remote transaction, such as conflicts, can occur on a healthy node. Any other failure is marked as
// mtm.Error.Unable, since this node may be damaged. If a majority of the nodes can prepare the transaction, they may exclude this node and commit;
// otherwise the transaction fails.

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
