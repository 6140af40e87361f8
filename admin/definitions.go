package admin

import (
	"context"

	"mtm/internal/base/anybytes"
	"mtm/internal/base/blocking"
	"mtm/internal/callpb"
	"mtm/internal/cluster/definitions"
)

const definitionCalls = "the repair of definitions"

// ReadDefinitions has a node describe objects.
func ReadDefinitions(ctx context.Context, c *Conn, objects []string) (d definitions.Description, _ error) {
	request, _ := anybytes.MarshalForPeer(definitions.Description{Objects: objects}) // strings always encode
	answer, err := callpb.NewCallsClient(c.conn).ReadDefinitions(ctx, &callpb.ObjectDefinitions{Json: request})
	if err != nil {
		return d, c.explainTyped(definitionCalls, err)
	}
	err = anybytes.Unmarshal(answer.GetJson(), &d)
	return d, err
}

// MendDefinitions has a node make objects what want says. An object that stays in use gives blocking.ErrBusy.
func MendDefinitions(ctx context.Context, c *Conn, want definitions.Description) error {
	request, _ := anybytes.MarshalForPeer(want) // strings and numbers always encode
	mended, err := callpb.NewCallsClient(c.conn).MendDefinitions(ctx, &callpb.ObjectDefinitions{Json: request})
	if mended.GetBusy() {
		return blocking.ErrBusy
	}
	return c.explainTyped(definitionCalls, err)
}
