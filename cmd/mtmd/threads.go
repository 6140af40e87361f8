package main

import (
	"context"
	"os"
	"runtime"
	"syscall"
	"time"

	"mtm/internal/process/retry"
)

// This file lets the daemon's Go code run on one thread for as long as one is enough.
//
// A commit passes through dozens of goroutines, each of which works for a few microseconds. While a processor is idle, the Go
// scheduler wakes a thread at each hand-over, which costs more than the work itself. On one thread a hand-over is a function call.
//
// One thread also waits for the journal's disk, and nothing else runs until the sync returns or the runtime notices it, a
// millisecond or two later. So that time counts as load, and a node with a slow disk uses all processors while it commits.
//
// GOMAXPROCS in the environment turns all of this off.

const (
	sampleEvery = 100 * time.Millisecond
	restEvery   = 500 * time.Millisecond // between two samples of a daemon that uses less than restPercent
	restPercent = 4
	busyPercent = 75               // of one thread's time: above it, all processors are used
	calmPercent = 60               // below it, one is enough; the same work costs more on several
	calmSamples = 5                // in a row, before the daemon returns to one thread
	slowSync    = time.Millisecond // a mean above it is too long for other work to wait
)

// diskWaits reports how long the journal has waited for its disk so far, and in how many syncs.
type diskWaits func() (waited time.Duration, syncs int64)

// governThreads sets GOMAXPROCS by the load until ctx ends, and then restores the default.
func governThreads(ctx context.Context, disk diskWaits) error {
	if os.Getenv("GOMAXPROCS") != "" {
		return nil
	}
	tick := time.NewTimer(sampleEvery)
	defer tick.Stop()
	start, last := time.Now(), usage{}
	govern(ctx, tick.C, func() usage {
		u, period := usage{wall: time.Since(start), cpu: processorTime()}, sampleEvery
		if u.disk, u.syncs = disk(); !u.since(last).exceeds(restPercent) {
			period = restEvery
		}
		wait := retry.Until(period) // it ticks with other loops
		if last = u; wait < period/2 {
			wait += period
		}
		tick.Reset(wait)
		return u
	})
	return ctx.Err()
}

// govern takes a sample at each tick. A change stops the world for some microseconds, and there are at most two in calmSamples ticks.
func govern(ctx context.Context, tick <-chan time.Time, sample func() usage) {
	defer runtime.SetDefaultGOMAXPROCS()
	last, calm := sample(), 0 // calm == calmSamples: on one thread
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		now := sample()
		used := now.since(last)
		last = now
		switch {
		case calm == calmSamples:
			if used.exceeds(busyPercent) {
				calm = 0
				runtime.SetDefaultGOMAXPROCS()
			}
		case used.exceeds(calmPercent):
			calm = 0
		default:
			if calm++; calm == calmSamples {
				runtime.GOMAXPROCS(1)
			}
		}
	}
}

// usage is what the process has used in a span of wall time.
type usage struct {
	wall, cpu, disk time.Duration
	syncs           int64
}

func (u usage) since(before usage) usage {
	return usage{wall: u.wall - before.wall, cpu: u.cpu - before.cpu, disk: u.disk - before.disk, syncs: u.syncs - before.syncs}
}

// exceeds reports whether u takes more than percent of one thread, or has slow syncs.
func (u usage) exceeds(percent time.Duration) bool {
	return 100*(u.cpu+u.disk) > percent*u.wall || u.disk > time.Duration(u.syncs)*slowSync
}

func processorTime() time.Duration {
	var r syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &r) // fails only for a bad argument
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}
