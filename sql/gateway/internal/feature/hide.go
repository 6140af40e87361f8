package feature

import (
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file keeps the gateway's prepared statements out of pg_prepared_statements. mtm's rows in other catalogs are hidden elsewhere, by rewriting
// the text of a client's query that reads them: see statement.Statement.Hide.

// Hide closes the gateway's own prepared statements before a client's statement that reads pg_prepared_statements.
type Hide struct{ plan.Passive }

// Statement implements plan.Feature.
func (Hide) Statement(p *plan.Plan) {
	if p.Has(statement.ShowsPrepared) {
		p.Before = append(p.Before, plan.Step{Flags: plan.Deallocate})
	}
}
