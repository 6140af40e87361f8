package admin

import (
	"context"

	"mtm/admin/definitions"
	"mtm/internal/pg/blocking"
	"mtm/internal/text/anybytes"
	"mtm/proto/mtmpb"
)

// ReadDefinitions has a node describe objects.
func ReadDefinitions(ctx context.Context, c *Conn, objects []string) (d definitions.Description, _ error) {
	request, _ := anybytes.MarshalForPeer(definitions.Description{Objects: objects}) // strings always encode
	answer, err := mtmpb.NewCallsClient(c.conn).ReadDefinitions(ctx, &mtmpb.ObjectDefinitions{Json: request})
	if err != nil {
		return d, c.explain(err)
	}
	err = anybytes.Unmarshal(answer.GetJson(), &d)
	return d, err
}

// MendDefinitions has a node make objects what want says. An object that stays in use gives blocking.ErrBusy.
func MendDefinitions(ctx context.Context, c *Conn, want definitions.Description) error {
	request, _ := anybytes.MarshalForPeer(want) // strings and numbers always encode
	mended, err := mtmpb.NewCallsClient(c.conn).MendDefinitions(ctx, &mtmpb.ObjectDefinitions{Json: request})
	if mended.GetBusy() {
		return blocking.ErrBusy
	}
	return c.explain(err)
}
