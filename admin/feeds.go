package admin

import (
	"context"

	"mtm/proto/mtmpb"
)

// FeedState says what a slot is to its feed.
type FeedState string

// The states. The help of mtmctl feeds explains them.
const (
	FeedStreaming FeedState = "streaming"
	FeedIdle      FeedState = "idle"
	FeedMoved     FeedState = "moved"
	FeedUnclaimed FeedState = "unclaimed"
	FeedSpare     FeedState = "spare"
	FeedRefused   FeedState = "refused"
	FeedLost      FeedState = "lost"
	FeedUnknown   FeedState = "unknown"
)

// Feed is a user's logical replication slot on one node.
type Feed struct {
	Slot     string    `json:"slot"`
	Node     int       `json:"node"`
	Database string    `json:"database"` // empty: the slot is missing, or FeedUnknown
	State    FeedState `json:"state"`
	WALBytes uint64    `json:"wal_bytes"`
}

// Feeds lists the node's slots, and as FeedUnknown those that stream from other nodes.
func (c *Conn) Feeds(ctx context.Context) ([]Feed, error) {
	return c.feeds(mtmpb.NewFeedsClient(c.conn).ListFeeds(ctx, &mtmpb.ListFeedsRequest{}))
}

// ChangeFeed moves a feed to the node, or forgets it, and then lists as Feeds does.
func (c *Conn) ChangeFeed(ctx context.Context, change *mtmpb.FeedChange) ([]Feed, error) {
	return c.feeds(mtmpb.NewFeedsClient(c.conn).ChangeFeed(ctx, change))
}

func (c *Conn) feeds(list *mtmpb.FeedList, err error) (all []Feed, _ error) {
	for _, s := range list.GetSlots() {
		all = append(all, Feed{Slot: s.GetSlot(), Node: int(s.GetNode()), Database: s.GetDatabase(), State: FeedState(s.GetState()), WALBytes: s.GetWalBytes()})
	}
	return all, c.explain(err)
}
