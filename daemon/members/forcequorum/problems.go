package forcequorum

import (
	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/engine"
	"mtm/internal/mtm"
)

var (
	causeRefereeBehind = overview.DeclareCause(overview.Declaration{
		Cause: "referee_behind", Page: "lost-majority.md#recover-a-21-cluster-whose-winner-is-gone",
		Excerpt: `"the referee has not recorded the forced quorum"`,
		Meaning: "Despite `mtmctl force-quorum`, the referee could still let the lost node serve too.",
		Remedy:  "Keep the lost node fenced, so that it cannot start. If this lasts, upgrade the referee.",
	})
	causeRefereeAhead = overview.DeclareCause(overview.Declaration{
		Cause: "referee_ahead", Page: "lost-majority.md#recover-a-21-cluster-whose-winner-is-gone",
		Excerpt: `"the referee remembers a forced quorum"`,
		Meaning: "The referee has recorded a `mtmctl force-quorum` without this node, typically in an earlier cluster, and will give it no grant.",
		Remedy:  "If this cluster is new, stop the referee, empty its `data_dir`, and start it.",
	})
)

// Problems warns of a referee that answers, but is in another epoch than this node. It never blocks.
func (s *Service) Problems() []overview.Warning {
	return refereeProblems(s.cfg.Core.Status(), s.cfg.Core.Referee())
}

func refereeProblems(status *coordinator.Status, referee *engine.RefereeReport) []overview.Warning {
	if status == nil || referee == nil || !referee.Reachable || status.Status != mtm.StatusOnline || status.Generation.Configured.Len() > 2 {
		return nil
	}
	switch ours, its := mtm.Epoch(status.Generation.Num), mtm.Epoch(referee.Floor); {
	case its < ours:
		return []overview.Warning{causeRefereeBehind.New("the referee has not recorded the forced quorum, so it would not stop the lost node",
			"If this lasts, upgrade the referee. Keep the lost node fenced.")}
	case its > ours:
		return []overview.Warning{causeRefereeAhead.New("the referee remembers a forced quorum that this node is not part of, and will give it no grant",
			"If this cluster is new, stop the referee, empty its data_dir, and start it again.")}
	}
	return nil
}
