package drawn

import (
	"mtm/internal/contract/seqhead"
	"mtm/sql/gateway/internal/plan"
)

// This file is for a session that has logged in while a node ran release 0.7.0, which takes no deals. It makes deals once no node does.

// Previous is the part of a Feature that concerns nodes of the previous release.
type Previous struct {
	DealsAtLogin bool        // all nodes took deals at the login, so the session makes them anyway
	Deals        func() bool // reports whether all do now
}

var makeDeals = plan.Declare("make_deals", "SELECT FROM pg_catalog.set_config('"+seqhead.Setting+"', '"+seqhead.Bounded+"', true)")

// allowDeals precedes a statement that may make a deal.
func (f Previous) allowDeals(p *plan.Plan) {
	if !f.DealsAtLogin && f.Deals() {
		p.Before = append(p.Before, makeDeals)
	}
}
