package scenario

import (
	"slices"
	"time"
)

// outlierFactor is how many times the median a transaction must take to count as stuck, and not only as slow.
const outlierFactor = 50

// boundFor is the longest wait that a test accepts: floor, or more on a machine so slow that floor is no outlier among the transactions
// of the same run.
func boundFor(floor time.Duration, txns []span) time.Duration {
	if len(txns) == 0 {
		return floor
	}
	return max(floor, outlierFactor*durations(txns)[len(txns)/2])
}

// slowestOf is how long the slowest of some transactions took.
func slowestOf(txns []span) time.Duration { return slices.Max(append(durations(txns), 0)) }

// durations are in ascending order.
func durations(txns []span) (all []time.Duration) {
	for _, s := range txns {
		all = append(all, s.ended.Sub(s.began))
	}
	slices.Sort(all)
	return all
}
