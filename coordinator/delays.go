package coordinator

import (
	"cmp"
	"slices"

	"mtm/internal/mtm"
)

// This file holds the sliding window of latency samples that pace.go uses to detect slow nodes.

// delay is one latency sample, with its symptom: the kind of operation that was slow.
type delay struct {
	millis  uint64
	symptom mtm.Symptom
	loaded  bool // loaded is true if the node was loaded at the time of the sample, which may excuse the latency.
	busy    bool // busy is true if a client's statement was running when the latency was sampled. A busy node may be slower before it is excluded.
}

func (d *delay) atLeast(millis uint64, s mtm.Symptom) {
	if millis > d.millis {
		d.millis, d.symptom = millis, s
	}
}

// delays is a sliding window of the latest latency samples, the newest first.
type delays struct {
	all   [paceSamples]delay
	count int
}

func (d *delays) add(sample delay) {
	copy(d.all[1:], d.all[:])
	d.all[0], d.count = sample, min(d.count+1, paceSamples)
}

// drop zeroes the samples with symptom s. It is called when the cause of s has ended, so that the samples no longer make the node look slow.
func (d *delays) drop(s mtm.Symptom) {
	for i := range d.all {
		if d.all[i].symptom == s {
			d.all[i].millis = 0
		}
	}
}

// known reports whether a node's latency has been sampled often enough to serve as a baseline, against which another node can be judged slow.
func (d *delays) known() bool { return d.count >= usualShare }

// reached returns a percentile of the samples: the latency that share of them reach or exceed, or zero if fewer show any delay. The result has the
// most frequent symptom among those samples.
func (d *delays) reached(share int) delay {
	all := d.all
	some := slices.DeleteFunc(all[:], func(s delay) bool { return s.millis == 0 })
	if len(some) < share {
		return delay{}
	}
	slices.SortFunc(some, func(a, b delay) int { return cmp.Compare(b.millis, a.millis) })
	reached := some[share-1]
	var count [1 << 8]uint8
	for _, s := range some[:share] {
		if count[s.symptom]++; count[s.symptom] > count[reached.symptom] {
			reached.symptom = s.symptom
		}
	}
	return reached
}

func (d *delays) usual(floor uint64, share int) delay {
	if !slices.ContainsFunc(d.all[:recentShare], func(s delay) bool { return s.millis >= floor }) {
		return delay{}
	}
	usual := d.reached(share)
	// Recovery, refusing transactions, a frozen backend and failing probes are lasting conditions, whose duration so far is sampled as the node's
	// latency. Such samples keep growing, so judge the node's slowness by the largest rather than by a percentile.
	if usual.symptom == mtm.SlowElected || usual.symptom == mtm.SlowRefusing || usual.symptom == mtm.SlowFrozen || usual.symptom == mtm.SlowFailing {
		usual.millis = d.reached(1).millis
	}
	return usual
}

// above counts the samples that are at least floor milliseconds.
func (d *delays) above(floor uint64) (count int) {
	for i := range d.count {
		if d.all[i].millis >= floor {
			count++
		}
	}
	return count
}

// loaded reports whether being loaded may explain a node's high latency. That is so if enough samples are loaded, and most of the others are not slow
// too. floor is the threshold for a slow sample.
func (d *delays) loaded(floor uint64) bool {
	quiet, slow := 0, 0
	for _, s := range d.all[:d.count] {
		if !s.loaded {
			if quiet++; s.millis >= floor {
				slow++
			}
		}
	}
	return d.count-quiet >= loadedShare && (slow < lateShare || 4*slow < 3*quiet)
}

// busy reports whether at least busyShare of the samples are busy. Such a node may be allowed a higher latency before it is excluded as slow.
func (d *delays) busy() bool {
	count := 0
	for _, s := range d.all[:d.count] {
		if s.busy {
			count++
		}
	}
	return count >= busyShare
}
