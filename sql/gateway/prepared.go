package gateway

import (
	"mtm/sql/statement"
)

// prepared is what is known of a client's prepared statement.
type prepared struct {
	stmt     *statement.Statement // nil: nothing
	text     string               // of what other nodes are told: DDL, REINDEX CONCURRENTLY
	writable bool                 // BEGIN: the gateway has made it READ WRITE
	hide     *hidden
	init     *clusterInit // what it stands in for, if anything
}

// preparedStatements is the prepared statements and portals that exist in PostgreSQL. session.mu guards it, except for code.
type preparedStatements struct {
	byName   map[string]*prepared // the client's
	portals  map[string]*prepared
	injected [injCount]bool // ours
	code     statement.Code // in the statements that PREPARE has defined; belongs to the client's goroutine
}

// forgetInjected has our statements prepared again at their next use.
func (p *preparedStatements) forgetInjected() { p.injected = [injCount]bool{} }

func (p *preparedStatements) noneInjected() bool { return p.injected == [injCount]bool{} }

// forgetNamed records that every named statement is gone, ours among them.
func (p *preparedStatements) forgetNamed() {
	p.forgetInjected()
	unnamed := p.byName[""]
	clear(p.byName)
	if unnamed != nil {
		p.byName[""] = unnamed
	}
}
