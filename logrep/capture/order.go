package capture

import (
	"encoding/json"

	"mtm"
	"mtm/logrep/internal/payload"
	"mtm/logrep/pgoutput"
)

// orderFlags are those of a transaction that ends what a user has prepared.
const orderFlags = mtm.PayloadDDL | mtm.PayloadBound | mtm.PayloadUsersRows

// orderFrame is the logical message that tells the other nodes of an order.
func orderFrame(o mtm.Order) ([]byte, error) {
	content, err := json.Marshal(payload.UserFinishMessage{V: 1, GID: o.Of, Commits: o.Commit})
	return logicalBody(&pgoutput.Logical{Transactional: true, Prefix: payload.PrefixUserFinish, Content: content}), err
}

// Ordered delivers gid, which a session has prepared and which does nothing but give that order, without decoding it. So a node that has no
// slot can end the users' prepared transactions that keep PostgreSQL from making one.
func (c *Capture) Ordered(gid mtm.GID, o mtm.Order) {
	c.cfg.Catalog.Announces(gid)
	c.decoded(gid)
	c.mu.Lock()
	acked := max(c.acked, 1) // acknowledging it again moves nothing
	c.mu.Unlock()
	if p, err := c.orderPayload(o); err != nil {
		c.sink.Refused(gid, acked, mtm.Conflict(err.Error()))
	} else {
		c.sink.Captured(gid, acked, p)
	}
}

func (c *Capture) orderPayload(o mtm.Order) (mtm.Payload, error) {
	frame, err := orderFrame(o)
	if err != nil {
		return mtm.Payload{}, err
	}
	out := payload.NewWriter(c.cfg.Spills, 2*len(frame)+1<<10)
	if err := out.Frame(0, 'M', frame); err != nil {
		return mtm.Payload{}, err
	}
	return out.Finish(nil, orderFlags)
}
