package catalog

import (
	"context"

	"github.com/jackc/pgx/v5"

	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// lockingViewsSQL lists the locking clauses (FOR UPDATE and the like) in the rules of the relations $1. Each clause is listed for its own relation
// and for every relation whose rules reach that one. PostgreSQL numbers the lock strengths as statement.RowStrength does.
const lockingViewsSQL = `WITH RECURSIVE clause (rel, strength, hurried) AS (
		SELECT ev_class, m[1]::int, m[2] <> '0' FROM pg_rewrite,
			regexp_matches(ev_action::text, '[{]ROWMARKCLAUSE :rti \d+ :strength (\d) :waitPolicy (\d)', 'g') m WHERE ev_class = ANY ($1)
		UNION SELECT r.ev_class, c.strength, c.hurried FROM clause c
			JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = c.rel AND d.classid = 'pg_rewrite'::regclass
			JOIN pg_rewrite r ON r.oid = d.objid)
	SELECT relname::text, strength, hurried FROM clause JOIN pg_class ON oid = rel WHERE relkind <> 'm'`

type lockingViewRow struct {
	Name     string
	Strength statement.RowStrength
	Hurried  bool
}

func (r *Snapshot) readLockingViews(ctx context.Context, conn *pgx.Conn) error {
	var owners []uint32
	for _, view := range r.From(graph.Node{Kind: locksRows}) {
		owners = append(owners, view.OID)
	}
	if r.lockingViews = nil; owners == nil {
		return nil
	}
	views, err := collect[lockingViewRow](ctx, conn, lockingViewsSQL, owners)
	r.lockingViews = make(map[string]statement.Clauses, len(views))
	for _, v := range views {
		name := statement.QueryName(v.Name)
		r.lockingViews[name] = r.lockingViews[name].And(statement.Clauses{Weakest: v.Strength, Hurried: v.Hurried})
	}
	return err
}

// ClausesIn summarizes the locking clauses in the views and rules of the named relation. name must be normalized by statement.QueryName.
func (r *Snapshot) ClausesIn(name string) statement.Clauses { return r.lockingViews[name] }
