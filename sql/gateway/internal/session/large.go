package session

import (
	"strconv"

	"mtm/sql/gateway/internal/plan"
)

// sendLarge writes the transaction's changes to large objects into the logical decoding stream, if it may have made any. That can take long, so it
// precedes the commit's admission, after which changes of cluster membership would wait. shown is true if the statistics counters suggest such
// changes.
func (c *commit) sendLarge(shown bool, next func()) {
	if !c.s.plan.ChecksLarge(shown) {
		next()
		return
	}
	c.ask(func(xid string) {
		switch id, err := strconv.ParseUint(xid, 10, 32); {
		case xid == "":
			next()
		case err != nil:
			c.abort(errNoXID)
		default:
			c.call(LargeObjects{uint32(id)}, func(r Result) { c.sendParts(r.Parts, next) })
		}
	}, c.s.plan.LargeWriter()...)
}

func (c *commit) sendParts(parts Parts, next func()) {
	if parts == nil {
		next()
		return
	}
	c.call(NextPart{parts}, func(r Result) {
		if r.Value == "" {
			next()
		} else {
			c.ask(func(string) { c.sendParts(parts, next) }, plan.SendLarge.With(r.Value))
		}
	})
}
