package catalog

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/schema"
)

// The gateway's SQL calls the functions of this release's schema mtm, and never asks whether one exists. It knows one fact instead: that the schema
// is installed and current. That is false before the node belongs to a cluster, and while the schema's upgrade waits. Only operators are admitted
// then, and a transaction that writes is refused, because nothing could check or replicate all that it did.

var errOutdated = &mtm.Error{
	Code: mtm.CodeCannotConnect, Msg: "cannot commit a write before schema mtm is installed and current",
	Detail: "This node belongs to no cluster yet, or is upgrading the schema.", Hint: "Connect to another node, and see mtmctl status.",
}

// RequireSchema returns nil if schema mtm is installed and current, and otherwise the error for a transaction that writes. It queries PostgreSQL
// on every call until it has returned nil.
func (c *Cache) RequireSchema() *mtm.Error {
	if c.schemaCurrent.Load() {
		return nil
	}
	switch current, err := own.LookUp(c.conn, c.lookUpSchema); {
	case err != nil:
		return &mtm.Error{
			Code: mtm.CodeSerialization, Msg: "could not read the version of schema mtm", Hint: "The transaction might succeed if retried.", Err: err,
		}
	case !current:
		return errOutdated
	}
	return nil
}

// NoteSchema takes a login's finding whether the database has a schema mtm, which may have been removed. It also spares the session's first commit
// a lookup, which could queue behind that transaction's own locks.
func (c *Cache) NoteSchema(ctx context.Context, conn *pgx.Conn, installed bool) {
	if installed {
		_, _ = c.lookUpSchema(ctx, conn) // RequireSchema tries again
	} else {
		c.schemaCurrent.Store(false)
	}
}

func (c *Cache) lookUpSchema(ctx context.Context, conn *pgx.Conn) (current bool, _ error) {
	if c.schemaCurrent.Load() {
		return true, nil
	}
	outdated, err := schema.Outdated(ctx, conn)
	if _, unusable := errors.AsType[*mtm.Error](err); unusable { // it is missing, newer, or not mtm's
		return false, nil
	}
	if err != nil || outdated {
		return false, err
	}
	c.schemaCurrent.Store(true)
	return true, nil
}
