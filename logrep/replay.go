package logrep

import "mtm/logrep/pgoutput"

// ddlReplay is the state of the outermost DDL statement that a transaction is replaying.
type ddlReplay struct {
	last   ddlMessage
	bounds [][]byte // its boundsMessages
	attach bool     // it is ATTACH PARTITION, for them to do
}

// ddlFrame applies a message frame that belongs to a DDL statement.
func (t *applyTxn) ddlFrame(m *pgoutput.Logical) error {
	r := &t.replay
	switch {
	case m.Prefix == prefixDDL && t.skip > 0: // nested: the outer text runs it
		t.skip++
	case m.Prefix == prefixDDL:
		return t.ddl(m.Content)
	case m.Prefix == prefixDDLEnd && t.skip > 0:
		if t.skip--; t.skip > 0 {
			return nil
		}
		if r.bounds != nil {
			r.attach = false
			return t.followBounds()
		}
		if r.attach { // where it ran no event trigger did
			r.attach = false
			return t.runDDL(r.last)
		}
	case m.Prefix == prefixBounds && t.skip > 0:
		r.bounds = append(r.bounds, m.Content)
	case m.Prefix == prefixRows:
		return t.fill(m.Content)
	case m.Prefix == prefixMissing:
		return t.fillMissing(m.Content)
	}
	return nil
}
