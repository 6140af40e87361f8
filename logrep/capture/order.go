package capture

import (
	"mtm/internal/mtm"
	"mtm/internal/text/anybytes"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// orderFlags are the payload flags of the transaction that replicates a client's COMMIT or ROLLBACK PREPARED. It is treated like DDL, and is never
// proposed to the other nodes a second time.
const orderFlags = mtm.PayloadDDL | mtm.PayloadBound | mtm.PayloadUsersRows

// orderFrame encodes the logical message that makes the other nodes commit or roll back a user's prepared transaction, as o says.
func orderFrame(o mtm.Order) ([]byte, error) {
	content, err := anybytes.Marshal(payload.UserFinishMessage{V: 1, GID: o.Of, Commits: o.Commit})
	return logicalBody(&pgoutput.Logical{Transactional: true, Prefix: payload.PrefixUserFinish, Content: content}), err
}

// Ordered starts the replication of gid, a helper transaction of mtm that only tells the other nodes of o, a client's COMMIT or ROLLBACK PREPARED.
// Its content is built from o instead of being decoded. Thus a node without a slot can end the clients' prepared transactions that keep PostgreSQL
// from creating one.
func (c *Capture) Ordered(gid mtm.GID, o mtm.Order) {
	c.cfg.Catalog.Announces(gid)
	c.decoded(gid)
	c.mu.Lock()
	// Transaction gid bypasses the slot, so it has no WAL position to acknowledge later. Use one that is already acknowledged, which changes nothing.
	acked := max(c.acked, 1)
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
