package coordinator

import (
	"cmp"
	"slices"

	"mtm"
)

// This file is the window of samples by which pace.go measures.

// delay is one sample.
type delay struct {
	millis  uint64
	symptom mtm.Symptom
	loaded  bool // it was taken beside large work
	busy    bool // … or while a client's statement ran
}

func (d *delay) atLeast(millis uint64, s mtm.Symptom) {
	if millis > d.millis {
		d.millis, d.symptom = millis, s
	}
}

// delays are the last samples, the newest first.
type delays struct {
	all   [paceSamples]delay
	count int
}

func (d *delays) add(sample delay) {
	copy(d.all[1:], d.all[:])
	d.all[0], d.count = sample, min(d.count+1, paceSamples)
}

// drop clears the samples of a symptom whose cause is over.
func (d *delays) drop(s mtm.Symptom) {
	for i := range d.all {
		if d.all[i].symptom == s {
			d.all[i].millis = 0
		}
	}
}

// known reports whether there are enough samples to compare others with.
func (d *delays) known() bool { return d.count >= usualShare }

// reached is the delay that share of the samples reach, with the symptom that most of those have.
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
	if usual.symptom == mtm.SlowElected || usual.symptom == mtm.SlowRefusing || usual.symptom == mtm.SlowFrozen || usual.symptom == mtm.SlowFailing { // the samples are the ages of one stretch
		usual.millis = d.reached(1).millis
	}
	return usual
}

// above counts the samples that reach floor.
func (d *delays) above(floor uint64) (count int) {
	for i := range d.count {
		if d.all[i].millis >= floor {
			count++
		}
	}
	return count
}

// loaded reports whether large work may explain a conviction: it took long enough for one, and the node is not mostly slow without it too.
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

// busy reports whether clients' statements ran for much of the time.
func (d *delays) busy() bool {
	count := 0
	for _, s := range d.all[:d.count] {
		if s.busy {
			count++
		}
	}
	return count >= busyShare
}
