package metrics

import (
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"mtm/admin/overview"
)

// latencyWindow is how often a Latency forgets: it covers between one and two of these.
const latencyWindow = 5 * time.Minute

// phaseOrder lists the phases of a commit in their order, and then the timings that are not part of that sequence.
var phaseOrder = []string{"permit", "prepare", "capture", "votes", "precommit", "commit_here", "commit_peers", "total", "apply", "journal"}

// Latency summarizes the recent part of mtm_commit_phase_seconds. It is safe for concurrent use.
type Latency struct {
	phases *prometheus.Registry // of that histogram alone

	mu           sync.Mutex
	older, newer map[string]histogram // Recent subtracts older
	turned       time.Time            // when newer was taken
}

type histogram struct {
	count  uint64
	sum    float64
	bounds []float64
	below  []uint64 // observations up to each bound
}

// NewLatency starts to summarize the phases.
func (m *Metrics) NewLatency() *Latency {
	l := &Latency{phases: prometheus.NewRegistry(), turned: time.Now()}
	l.phases.MustRegister(m.phases)
	return l
}

// Recent describes each phase that was observed lately. Its window moves only if it is called regularly.
func (l *Latency) Recent(now time.Time) (phases []overview.Phase) {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := l.read()
	if now.Sub(l.turned) >= latencyWindow {
		l.older, l.newer, l.turned = l.newer, all, now
	}
	for _, name := range phaseOrder {
		if h := all[name].since(l.older[name]); h.count > 0 {
			phases = append(phases, overview.Phase{Name: name, Count: h.count, Mean: h.sum / float64(h.count), P50: h.quantile(0.5), P99: h.quantile(0.99)})
		}
	}
	return phases
}

func (l *Latency) read() map[string]histogram {
	all := map[string]histogram{}
	families, _ := l.phases.Gather() // it fails only for collectors that contradict each other
	for _, family := range families {
		for _, m := range family.GetMetric() {
			h := histogram{count: m.GetHistogram().GetSampleCount(), sum: m.GetHistogram().GetSampleSum()}
			for _, b := range m.GetHistogram().GetBucket() {
				h.bounds, h.below = append(h.bounds, b.GetUpperBound()), append(h.below, b.GetCumulativeCount())
			}
			all[m.GetLabel()[0].GetValue()] = h
		}
	}
	return all
}

func (h histogram) since(old histogram) histogram {
	h.count, h.sum, h.below = h.count-old.count, h.sum-old.sum, slices.Clone(h.below)
	for i, n := range old.below {
		h.below[i] -= n
	}
	return h
}

// quantile interpolates within a bucket, as Prometheus does. Beyond the last bucket it is that bucket's bound.
func (h histogram) quantile(q float64) float64 {
	rank := q * float64(h.count)
	var low, before float64
	for i, high := range h.bounds {
		below := float64(h.below[i])
		if below >= rank {
			return low + (high-low)*(rank-before)/(below-before)
		}
		low, before = high, below
	}
	return low
}
