package reporting

import (
	"fmt"
	"strconv"
	"sync"
	"time"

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

// storageShown is for how long after the last one storage errors are a warning.
const storageShown = 20 * time.Second

// StorageErrors makes a warning of the errors that the node's own clients get from its files. No other node hears of those.
type StorageErrors struct {
	Count func() int64

	mu    sync.Mutex
	count int64
	until time.Time
}

// Recent reports whether the count has lately grown.
func (s *StorageErrors) Recent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if count := s.Count(); count != s.count {
		s.count, s.until = count, time.Now().Add(storageShown)
	}
	return time.Now().Before(s.until)
}

// Problems has the warning, if the count has lately grown.
func (s *StorageErrors) Problems() []overview.Warning {
	if !s.Recent() {
		return nil
	}
	return []overview.Warning{warn(overview.CodeStorage, "statements of its clients fail, because PostgreSQL cannot read or write a file of a table or an index",
		"See the log of its PostgreSQL. Move the clients to another node with mtmctl drain, and remove the cause.")}
}
