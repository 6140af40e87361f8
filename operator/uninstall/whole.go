package uninstall

import (
	"fmt"
	"strings"
	"time"

	"mtm/sql/schema"
)

// namedPeriods bounds the periods that a refusal names. The JSON output has all.
const namedPeriods = 5

// missingCommits says why a restored server may lack commits that were acknowledged before its recovery target, or returns "". The only node of a
// cluster lacks none.
func missingCommits(inv schema.Inventory) string {
	const accept = "To go on with what this server has, add --accept-missing-commits."
	switch {
	case !inv.Installed, inv.Standby, len(inv.Configured) == 1, inv.Coverage.AtTarget == schema.WasOnline:
		return ""
	case inv.Coverage.AtTarget != schema.WasAway:
		return fmt.Sprintf("it has no record of whether node %d was online at the recovery target, as in a backup of release 0.7.0 or older. "+
			"If the node was not, the server lacks acknowledged commits: see mtmctl events or the log of the old cluster. %s", inv.NodeID, accept)
	}
	instead := "Restore again from the archive of a node that was online."
	if whole := wholeTimes(inv.Coverage.Online); len(whole) > 0 {
		instead = "These times are whole: " + strings.Join(whole, "; ") + ". Restore again to one of them, or from the archive of a node that was online."
	}
	return fmt.Sprintf("node %d was not online at the recovery target, so the server lacks what the other nodes had committed since it left. %s %s",
		inv.NodeID, instead, accept)
}

// wholeTimes names the latest periods, in the form of recovery_target_time. Each is narrowed, so that both of its ends are targets that pass.
func wholeTimes(periods []schema.Period) (names []string) {
	const margin, layout = 100 * time.Millisecond, "2006-01-02 15:04:05.000-07"
	for _, p := range periods {
		if from, until := p.From.Add(margin).UTC(), p.Until.Add(-margin).UTC(); from.Before(until) {
			names = append(names, from.Format(layout)+" to "+until.Format(layout))
		}
	}
	return names[max(0, len(names)-namedPeriods):]
}
