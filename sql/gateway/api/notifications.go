package api

import (
	"context"

	"mtm/internal/mtm"
)

// Channels subscribes this node to the other nodes' notifications on the channels that its clients LISTEN to.
type Channels interface {
	// Listen is called before a LISTEN runs. It returns when the other nodes forward the channel's notifications, or after a bounded wait. An
	// error refuses the LISTEN. Each successful call is undone by one call of Unlisten.
	Listen(ctx context.Context, channel string) *mtm.Error
	Unlisten(channel string)
	// Enter is called before the first statement of a session that could notify, and leave after the session's end. It waits for a bounded time.
	Enter() (leave func())
	// Lose is told that a transaction has committed without the notifications that it may have had. It must not block.
	Lose()
}
