package logrep

import "mtm/logrep/pgoutput"

// logical applies a message frame. One with an unknown prefix is passed over.
func (t *applyTxn) logical(m *pgoutput.Logical) error {
	switch {
	case m.Prefix == prefixUserPrepare && t.skip == 0:
		return t.announce(m.Content)
	case m.Prefix == prefixUserFinish && t.skip == 0:
		return t.order(m.Content, t.fk != nil)
	case m.Prefix == prefixLocal && t.skip == 0:
		return t.makeLocal(string(m.Content))
	case m.Prefix == prefixClient && t.skip == 0: // else the statement that is replayed emits it
		return t.emit(m.Content)
	case m.Prefix == prefixSetval:
		return t.followSetval(m.Content)
	case m.Prefix == prefixBlock:
		return t.followBlock(m.Content)
	}
	return t.ddlFrame(m)
}
