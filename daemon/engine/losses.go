package engine

import (
	"mtm/internal/mtm"
	"mtm/logrep/payload"
)

// This file names the table of a conflict that a committing transaction of this node has lost. A Wound does not carry it, so the node that the loser
// runs on tells what it has seen itself.

// whereabouts is what is known of the tables of a committing transaction. gate.mu guards it.
type whereabouts struct {
	payload mtm.Payload
	met     map[mtm.NodeID]string // the table in which a transaction of that node last needed one of its locks
}

// noteTables calls note for gid, if it is a transaction of this node for which a session waits.
func (g *gate) noteTables(gid mtm.GID, note func(*whereabouts)) {
	if gid.Origin != g.id {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if c := g.waiting[gid]; c != nil {
		note(&c.tables)
	}
}

// captured keeps the payload of gid until its outcome.
func (g *gate) captured(gid mtm.GID, p mtm.Payload) {
	g.noteTables(gid, func(w *whereabouts) { w.payload = p })
}

// met notes that waiter needs a lock that holder has in table, which is empty if it is unknown.
func (g *gate) met(waiter, holder mtm.GID, table string) {
	if table == "" {
		return
	}
	g.noteTables(holder, func(w *whereabouts) {
		if w.met == nil {
			w.met = map[mtm.NodeID]string{}
		}
		w.met[waiter.Origin] = table
	})
}

// nameTable returns e, the outcome of c, with a table if it is a lost conflict that names none.
func (g *gate) nameTable(c *commit, e *mtm.Error) *mtm.Error {
	if !e.LacksTable() {
		return e
	}
	loss, _ := e.Loss()
	g.mu.Lock()
	table, p := c.tables.met[loss.Winner], c.tables.payload
	g.mu.Unlock()
	if table != "" && loss.Reason == mtm.LostAsYounger {
		return e.InTable(table)
	}
	return e.AmongTables(payload.Tables(p))
}
