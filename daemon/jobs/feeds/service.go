package feeds

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"mtm/admin"
	"mtm/proto/mtmpb"
)

// Register adds the gRPC service Feeds to s.
func (k *Keeper) Register(s grpc.ServiceRegistrar) { mtmpb.RegisterFeedsServer(s, service{k: k}) }

type service struct {
	mtmpb.UnimplementedFeedsServer
	k *Keeper
}

func (s service) ListFeeds(ctx context.Context, _ *mtmpb.ListFeedsRequest) (*mtmpb.FeedList, error) {
	list := &mtmpb.FeedList{}
	if err := s.k.step(ctx, func(context.Context) error { list.Slots = s.k.list(); return nil }); err != nil {
		return nil, admin.Refusal(err)
	}
	return list, nil
}

func (s service) ChangeFeed(ctx context.Context, c *mtmpb.FeedChange) (*mtmpb.FeedList, error) {
	if err := s.k.step(ctx, func(ctx context.Context) error { return s.k.change(ctx, c) }); err != nil {
		return nil, admin.Refusal(err)
	}
	return s.ListFeeds(ctx, nil)
}

func (k *Keeper) change(ctx context.Context, c *mtmpb.FeedChange) error {
	name, node := c.GetSlot(), k.here.Node
	f, recorded := k.feeds[name]
	h, moves := k.histories[name], c.GetAction() == mtmpb.FeedChange_MOVE
	switch {
	case !recorded && h == nil:
		return fmt.Errorf("no feed %q is recorded, and node %d has no such slot: mtmctl feeds lists them", name, node)
	case h == nil && c.GetAction() == mtmpb.FeedChange_MOVE_KEEPING_POSITION:
		return fmt.Errorf("node %d has no slot %q, so no position can be kept", node, name)
	case moves && h != nil && (h.verdict == rejected || f.Refused.Has(node)):
		return fmt.Errorf("a refused consumer may have advanced slot %q on node %d: stop it, and drop that slot first. %s", name, node, manual)
	case c.GetDryRun():
		return nil
	case c.GetAction() == mtmpb.FeedChange_FORGET:
		delete(k.feeds, name)
	default: // a feed that streams from here already keeps its position
		k.feeds[name] = feed{At: []place{k.here}, Moved: moves && (f.Moved || !f.isAt(k.here)), Refused: f.Refused.Without(node)}
	}
	if h != nil {
		h.verdict = undecided
	}
	return k.record(ctx)
}

func (k *Keeper) list() (all []*mtmpb.FeedSlot) {
	for _, s := range k.slots {
		if s.database != "" {
			all = append(all, &mtmpb.FeedSlot{Slot: s.Name, Node: int32(k.here.Node), Database: s.database, State: string(k.state(s)), WalBytes: s.Held})
		}
	}
	for name, f := range k.feeds {
		for _, p := range f.At {
			state := admin.FeedLost
			switch {
			case p.Node != k.here.Node && k.generation().Configured.Has(p.Node):
				state = admin.FeedUnknown
			case p == k.here && k.histories[name] != nil:
				continue
			case p == k.here && f.Moved:
				state = admin.FeedMoved
			}
			all = append(all, &mtmpb.FeedSlot{Slot: name, Node: int32(p.Node), State: string(state)})
		}
	}
	return all
}

func (k *Keeper) state(s slot) admin.FeedState {
	switch f := k.feeds[s.Name]; {
	case s.Lost:
		return admin.FeedLost
	case f.Refused.Has(k.here.Node):
		return admin.FeedRefused
	case f.elsewhere(k.here):
		return admin.FeedSpare
	case !f.isAt(k.here):
		return admin.FeedUnclaimed
	case f.Moved:
		return admin.FeedMoved
	case s.Sender != 0:
		return admin.FeedStreaming
	}
	return admin.FeedIdle
}
