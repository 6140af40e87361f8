// Package untrack keeps the gateway's PREPARE TRANSACTION out of pg_stat_statements. Before PostgreSQL 17 each GID gets an entry there, so
// some thousand commits would push out all statements of the application.
package untrack

import "mtm/sql/gateway/internal/plan"

// Feature is that, for a session in a server that needs it.
type Feature struct{ plan.Passive }

var untrack = plan.Declare("untrack", "SELECT FROM mtm.untrack() f WHERE f IS NULL")

// Closing implements plan.Feature.
func (Feature) Closing(c *plan.Closing) { c.After = append(c.After, untrack) }
