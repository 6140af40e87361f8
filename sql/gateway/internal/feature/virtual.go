package feature

import (
	"strconv"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// This file lets a session update and delete rows of tables that have a virtual generated column and no key. PostgreSQL 18 refuses
// that in a published table; package schema, virtual.sql, explains the way around the refusal.

var (
	allowListed = plan.Declare("allow_changes", "SELECT mtm.allow_changes($1::pg_catalog.oid[])")
	allowAll    = plan.Declare("allow_all_changes", "SELECT mtm.allow_changes(NULL, $1::pg_catalog.bool)")

	errReloaded = &mtm.Error{
		Code: mtm.CodeSerialization, Msg: "could not serialize access because a table without a key was analyzed or altered concurrently",
		Hint: "Retry the transaction. A table with a virtual generated column is not affected if it has a primary key.",
	}
)

// Virtual calls mtm.allow_changes before each statement that may change rows of a table with a virtual generated column and no key. The call works
// around PostgreSQL 18's refusal to update or delete rows of such a table while it is published for replication.
type Virtual struct {
	plan.Passive

	// allowed is set if the running statement is plain DML, and mtm.allow_changes has just got its tables past PostgreSQL 18's ban on updating
	// published keyless tables with virtual columns. If the ban strikes anyway, the session has lost that cached result, and the client gets 40001 to
	// retry.
	allowed atomic.Bool
}

// Statement implements plan.Feature.
func (f *Virtual) Statement(p *plan.Plan) {
	if !p.Where.Open() || !p.ReadsOrWrites() {
		return
	}
	tables, listed := p.State.MayChange(p.Statement.Statement, graph.Virtual)
	if listed && len(tables) == 0 {
		return
	}
	step, plain := allowListed.With(plan.OIDs(tables)), p.Has(statement.PlainDML)
	if !listed {
		step = allowAll.With(strconv.FormatBool(p.State.Node.Catalog.Any(graph.Virtual)))
	}
	p.Before = append(p.Before, step.Noting(func(_ *plan.State, value string) { f.allowed.Store(plain && value == "t") }))
}

// Replace returns the error that the client gets in place of PostgreSQL's errorResponse, or nil. PostgreSQL 18 refuses UPDATE and DELETE on a
// published table with a virtual generated column and no key. mtm has PostgreSQL make that check beforehand with mtm's publication hidden, and the
// session caches the result, but a concurrent ANALYZE can invalidate it. A retry then succeeds, so the client gets 40001.
func (f *Virtual) Replace(errorResponse []byte) *mtm.Error {
	if f.allowed.Swap(false) && wire.Field(errorResponse, 'R') == "CheckCmdReplicaIdentity" && wire.Field(errorResponse, 'C') == "42P10" {
		return errReloaded
	}
	return nil
}
