package feeds

import (
	"fmt"
	"maps"
	"slices"

	"mtm/internal/operator/overview"
)

// Problems are the warnings of the last look. It does not block.
func (k *Keeper) Problems() []overview.Warning {
	if found := k.problems.Load(); found != nil {
		return slices.Clone(*found)
	}
	return nil
}

func (k *Keeper) warnings() (all []overview.Warning) {
	warn := func(code overview.Code, name, what, hint string) {
		all = append(all, overview.Warning{Severity: overview.Warn, Code: code, Message: fmt.Sprintf("replication slot %q %s", name, what), Hint: hint})
	}
	for _, s := range k.slots {
		drop := fmt.Sprintf("drop the slot on this node: SELECT pg_drop_replication_slot('%s').", s.Name)
		switch h := k.histories[s.Name]; {
		case s.Lost:
			warn(overview.CodeSlotLost, s.Name, "is lost: PostgreSQL has invalidated it", "Its consumer must copy the data again. First "+drop)
		case h != nil && (h.verdict == rejected || k.feeds[s.Name].Refused.Has(k.here.Node)):
			warn(overview.CodeFeedRefused, s.Name, "was read by a consumer from another node, which is terminated here and may have skipped rows",
				"Stop the consumer, and "+drop+" Then use mtmctl feeds move. "+manual)
		case s.Much:
			warn(overview.CodeSlotWAL, s.Name, fmt.Sprintf("holds %d MiB of WAL", s.Held>>20), "Let its consumer catch up, or "+drop)
		}
	}
	g := k.generation()
	first := slices.Index(g.Members.IDs(), k.here.Node) == 0 // it speaks for dropped nodes
	for _, name := range slices.Sorted(maps.Keys(k.feeds)) {
		for _, p := range k.feeds[name].At {
			if p.Node == k.here.Node && p != k.here || first && !g.Configured.Has(p.Node) {
				warn(overview.CodeSlotLost, name, fmt.Sprintf("is lost: it streamed from node %d, which was dropped or replaced", p.Node),
					"Use mtmctl feeds move, or mtmctl feeds forget. "+manual)
			}
		}
	}
	return all
}
