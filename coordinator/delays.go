package coordinator

import (
	"cmp"
	"slices"

	"mtm"
)

// This file holds the sliding window of latency samples that pace.go uses to detect slow nodes.

// delay is one latency sample, with the kind of operation that was slow.
type delay struct {
	millis  uint64
	symptom mtm.Symptom
	loaded  bool // loaded is true if the sample was taken during long DDL, a large transaction or heavy WAL writing.
	busy    bool // busy is true if the sample was taken while a client's statement was running.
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

// drop zeroes the latency samples whose cause is s, such as a slow catch-up. It is called when that cause has ended, so that the samples no
// longer make the node look slow.
func (d *delays) drop(s mtm.Symptom) {
	for i := range d.all {
		if d.all[i].symptom == s {
			d.all[i].millis = 0
		}
	}
}

// known reports whether there are enough latency samples for other nodes' delays to be compared with them.
func (d *delays) known() bool { return d.count >= usualShare }

// reached returns the highest delay that at least share of the samples reach, with the most frequent symptom among those samples.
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
	// These symptoms are ongoing conditions: catching up, refusing transactions, a frozen backend, failing probes. Each sample is the condition's
	// age, so report the largest, which is its duration.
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

// loaded reports whether heavy work may explain why the node looks slow: the work covers enough samples to have caused that, and the node is not
// also slow in most of the other samples. floor is the threshold for a slow sample.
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

// busy reports whether the node counts as busy with clients: their statements were running in at least busyShare of the latency samples.
func (d *delays) busy() bool {
	count := 0
	for _, s := range d.all[:d.count] {
		if s.busy {
			count++
		}
	}
	return count >= busyShare
}
