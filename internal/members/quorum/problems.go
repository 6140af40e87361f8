package quorum

import (
	"mtm"
	"mtm/coordinator"
	"mtm/internal/node/engine"
	"mtm/internal/operator/overview"
)

// Problems warns of a referee that answers, but is in another epoch than this node. It never blocks.
func (s *Service) Problems() []overview.Warning {
	return refereeProblems(s.cfg.Core.Status(), s.cfg.Core.Referee())
}

func refereeProblems(status *coordinator.Status, referee *engine.RefereeReport) []overview.Warning {
	if status == nil || referee == nil || !referee.Reachable || status.Status != mtm.StatusOnline || status.Generation.Configured.Len() > 2 {
		return nil
	}
	w := overview.Warning{Severity: overview.Warn, Code: overview.CodeConfiguration}
	switch ours, its := mtm.Epoch(status.Generation.Num), mtm.Epoch(referee.Floor); {
	case its < ours:
		w.Message = "the referee has not recorded the forced quorum, so it would not stop the lost node"
		w.Hint = "If this lasts, upgrade the referee. Keep the lost node fenced."
	case its > ours:
		w.Message = "the referee remembers a forced quorum that this node is not part of, and will give it no grant"
		w.Hint = "If this cluster is new, stop the referee, empty its data_dir, and start it again."
	default:
		return nil
	}
	return []overview.Warning{w}
}
