package reporting

import (
	"fmt"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/operator/overview"
)

var refusedCommits = describe("mtm_refused_commits_total", "Attempts to commit on this node that that node was unable to apply, for another reason than a conflict.", "node")

// refusalProblems names the members that have lately been unable to apply this node's commits.
func refusalProblems(s coordinator.Status) (all []overview.Warning) {
	for _, r := range s.Refusals {
		if r.Err != nil {
			all = append(all, warn(overview.CodeRefused, fmt.Sprintf("node %d could not apply its commits%sthis cause: %s", r.Node, failingFor, shortText(r.Err)),
				fmt.Sprintf("See the log of PostgreSQL on node %d, and remove the cause. If its rows differ, use mtmctl verify, repair or reinit.", r.Node)))
		}
	}
	return all
}

func countRefusals(s *coordinator.Status, counter func(*prometheus.Desc, float64, ...string)) {
	if s == nil {
		return
	}
	counts := map[mtm.NodeID]uint64{}
	for _, r := range s.Refusals {
		counts[r.Node] = r.Count
	}
	for _, id := range s.Generation.Configured.Without(s.ID).IDs() {
		counter(refusedCommits, float64(counts[id]), strconv.Itoa(int(id)))
	}
}
