package plan

import "mtm/internal/mtm"

// PostgreSQL quotes a row in the DETAIL of a constraint's error only for a role that may read the row. Another node applies rows as the table's
// owner, so the gateway repeats that check for the client.

var mayRead = Declare("may_read", Qualify(`SELECT pg_catalog.has_table_privilege(c.oid, 'SELECT') AND NOT pg_catalog.row_security_active(c.oid) `+
	`FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace `+
	`WHERE n.nspname = $1::pg_catalog.name AND c.relname = $2::pg_catalog.name`))

// MayRead returns steps that begin a transaction, and answer "t" if the session's role may see the Rows of a commit's error. It returns none if
// e has no rows of a known table.
func MayRead(e *mtm.Error) []Step {
	if e == nil || e.Rows == nil || e.Rows.Table == "" {
		return nil
	}
	return []Step{beginPlain, mayRead.With(e.Rows.Schema, e.Rows.Table)}
}

// MaySetRole reports whether the block may have run as another role than the session's, as after SET LOCAL ROLE.
func (b *Block) MaySetRole() bool { return b.saw(tagSet) }
