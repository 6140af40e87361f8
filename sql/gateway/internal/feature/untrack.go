package feature

import "mtm/sql/gateway/internal/plan"

// This file keeps the gateway's PREPARE TRANSACTION out of pg_stat_statements. Before PostgreSQL 17 each GID gets an entry there, so
// some thousand commits would push out all statements of the application.

// Untrack adds a call of mtm.untrack() to each commit, so that its PREPARE TRANSACTION gets no entry in pg_stat_statements. A session has this
// feature only if its server would make such entries.
type Untrack struct{ plan.Passive }

var untrack = plan.Declare("untrack", "SELECT FROM mtm.untrack() f WHERE f IS NULL")

// Closing implements plan.Feature.
func (Untrack) Closing(c *plan.Closing) {
	if !c.Outdated {
		c.After = append(c.After, untrack)
	}
}
