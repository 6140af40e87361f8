package feeds

import (
	"fmt"
	"maps"
	"slices"

	"mtm/admin/overview"
)

var (
	kindSlotWAL = overview.Declare(overview.Declaration{
		Section: overview.OfSlots, Code: "slot_wal", Page: "change-feeds.md",
		Meaning: "A slot retains more WAL than `max_wal_size` or half of `max_slot_wal_keep_size`, because its consumer is stopped or lags.",
		Remedy:  "Let the consumer catch up. If you no longer need the slot, drop it on that node with `pg_drop_replication_slot`.",
	})
	kindSlotLost = overview.Declare(overview.Declaration{
		Section: overview.OfSlots, Code: "slot_lost", Page: "change-feeds.md#move-a-feed",
		Meaning: "A consumer cannot continue: PostgreSQL has invalidated its slot, or the slot's node was dropped or given a fresh copy.",
		Remedy: "Drop an invalidated slot, and let the consumer copy the data again. Otherwise run `mtmctl feeds move`, or `mtmctl feeds forget` if the " +
			"feed is obsolete.",
	})
	kindFeedRefused = overview.Declare(overview.Declaration{
		Section: overview.OfSlots, Code: "feed_refused", Page: "change-feeds.md#move-a-feed",
		Meaning: "mtm has terminated a logical consumer that had been reading from another node. WAL positions differ between nodes, so it " +
			"may have skipped rows.",
		Remedy: "Stop the consumer, and drop its slot on this node, which ends the warning. Then run `mtmctl feeds move`.",
	})
)

// Problems are the warnings of the last look. It does not block.
func (k *Keeper) Problems() []overview.Warning {
	if found := k.problems.Load(); found != nil {
		return slices.Clone(*found)
	}
	return nil
}

func (k *Keeper) warnings() (all []overview.Warning) {
	warn := func(kind overview.WarningKind, name, what, hint string) {
		all = append(all, kind.New(fmt.Sprintf("replication slot %q %s", name, what), hint))
	}
	for _, s := range k.slots {
		drop := fmt.Sprintf("drop the slot on this node: SELECT pg_drop_replication_slot('%s').", s.Name)
		switch h := k.histories[s.Name]; {
		case s.Lost:
			warn(kindSlotLost, s.Name, "is lost: PostgreSQL has invalidated it", "Its consumer must copy the data again. First "+drop)
		case h != nil && (h.verdict == rejected || k.feeds[s.Name].Refused.Has(k.here.Node)):
			warn(kindFeedRefused, s.Name, "was read by a consumer from another node, which is terminated here and may have skipped rows",
				"Stop the consumer, and "+drop+" Then use mtmctl feeds move. "+manual)
		case s.Much:
			warn(kindSlotWAL, s.Name, fmt.Sprintf("holds %d MiB of WAL", s.Held>>20), "Let its consumer catch up, or "+drop)
		}
	}
	g := k.generation()
	first := slices.Index(g.Members.IDs(), k.here.Node) == 0 // it speaks for dropped nodes
	for _, name := range slices.Sorted(maps.Keys(k.feeds)) {
		for _, p := range k.feeds[name].At {
			if p.Node == k.here.Node && p != k.here || first && !g.Configured.Has(p.Node) {
				warn(kindSlotLost, name, fmt.Sprintf("is lost: it streamed from node %d, which was dropped or replaced", p.Node),
					"Use mtmctl feeds move, or mtmctl feeds forget. "+manual)
			}
		}
	}
	return all
}
