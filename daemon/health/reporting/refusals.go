package reporting

import (
	"fmt"
	"strconv"

	"mtm/admin/overview"
	"mtm/coordinator"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

var refusedCommits = metrics.DeclareCounter("mtm_refused_commits_total",
	"Attempts to commit on this node that the labelled node [could not apply](failing-nodes.md#broken-nodes), for a reason other than a "+
		"conflict, such as a missing file.", "node").Sampled()

// refusalProblems names the members that have lately been unable to apply this node's commits.
func refusalProblems(s coordinator.Status) (all []overview.Warning) {
	for _, r := range s.Refusals {
		if r.Err != nil {
			all = append(all, kindRefused.New(fmt.Sprintf("node %d could not apply its commits%sthis cause: %s", r.Node, failingFor, shortText(r.Err)),
				withLogHint(refusalHint(r.Node, r.Err), r.Err)))
		}
	}
	return all
}

func refusalHint(id mtm.NodeID, err error) string {
	if isFullDisk(err) {
		return fmt.Sprintf("Free some space on the full disk of node %d.", id)
	}
	return fmt.Sprintf("Remove the cause on node %d. mtmctl verify shows whether its rows differ, and what to do then.", id)
}

// logRefusals logs the full errors behind refusalProblems. logged has the last one of each node.
func (rep *Reporter) logRefusals(logged map[mtm.NodeID]string) {
	s := rep.cfg.Core.Status()
	if s == nil {
		return
	}
	for _, r := range s.Refusals {
		if r.Err == nil {
			delete(logged, r.Node)
		} else if text := r.Err.WithRows().Error(); text != logged[r.Node] {
			logged[r.Node] = text
			rep.cfg.Log.Warn("a node could not apply a commit", logkey.Node, r.Node, logkey.Error, r.Err.WithRows())
		}
	}
}

func countRefusals(s *coordinator.Status, counter sampleFunc) {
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
