package executor

import (
	"context"
	"errors"
	"slices"
	"strings"

	"mtm"
	"mtm/logrep/internal/postgres"
)

// This file says which failures of an apply a healthy node can have. Any other is put to the vote of the majority (mtm.Error.Unable).

func isUnable(err error) bool {
	if _, is := errors.AsType[*excusedError](err); is {
		return false
	}
	if own, is := errors.AsType[*mtm.Error](err); is { // 55000: an operator has ended a user's prepared transaction here by hand
		return own.Code != mtm.CodeSerialization && own.Code != "55000"
	}
	code := postgres.SQLState(err)
	return !strings.HasPrefix(code, "40") && code != "55P03" // conflicts, and locks
}

// excusedError is a failure in a table that differs between healthy nodes.
type excusedError struct{ error }

func (e *excusedError) Unwrap() error { return e.error }

// ofValues are the classes of SQLSTATE that a row's values cause: in a type, a constraint, a name, a size, or a user's function.
var ofValues = []string{"22", "23", "42", "54", "P0"}

const buildsSQL = `SELECT FROM pg_catalog.pg_index x JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid
	WHERE x.indrelid = pg_catalog.to_regclass($1) AND pg_catalog.starts_with(i.relname, '_mtm_')`

// Excuse marks the failure of an apply if it may come from what differs between healthy nodes. That is the OIDs behind a column of a type such
// as regclass, and an index that is being built concurrently. The transaction must have been rolled back.
func (s *Session) Excuse(ctx context.Context, err error) error {
	rel, missing := missingRow(err)
	if !missing {
		st, is := errors.AsType[*stmtError](err)
		if !is || st.rel == nil || !slices.Contains(ofValues, st.err.Code[:2]) || st.err.File == "md.c" { // a file's permissions give 42501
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
