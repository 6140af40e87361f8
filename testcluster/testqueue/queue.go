package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"time"
)

const (
	// lookEvery is how often the queue measures the machine, and so how soon it adds a job after another.
	lookEvery = time.Second
	// enoughSpare is the number of processors that must have had nothing to do, for one more job to start.
	enoughSpare = 0.3
	// looksPerJob is how many more idle looks in a row each further job needs. A job stays when the lull is over, and its cluster takes
	// processor time for as long as it lives, so too many at once finish later than a few in turn.
	looksPerJob = 3
)

// queue decides when jobs start. Tests of faults mostly wait and loads do not, so a fixed number of them would either leave processors
// idle or starve the daemons' heartbeats.
type queue struct {
	fewest int            // so many shared jobs run, however busy the machine is
	most   int            // and never more
	spare  func() float64 // processors that were idle since the last call
	run    func(context.Context, job) result
}

// drain runs jobs in their order, leaves out those that would miss their deadlines, and calls ended for each. After ctx has ended it starts
// no more, and waits for those that run.
func (q queue) drain(ctx context.Context, jobs []job, ended func(result)) {
	done := make(chan result)
	running := map[class]int{}
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	for idle := 0; ; { // looks in a row
		for ; len(jobs) > 0 && ctx.Err() == nil; jobs = jobs[1:] {
			j := jobs[0]
			if !j.fits() {
				ended(result{job: j, outcome: leftOut})
				continue
			} else if !q.admits(j.class, running, idle) {
				break
			}
			idle = 0
			running[j.class]++
			go func() { done <- q.run(ctx, j) }()
		}
		if running[alone]+running[shared]+running[background] == 0 {
			return
		}
		select {
		case r := <-done:
			running[r.class]--
			idle = 0
			ended(r)
		case <-look.C:
			if idle++; q.spare() < enoughSpare {
				idle = 0
			}
		}
	}
}

func (q queue) admits(next class, running map[class]int, idle int) bool {
	switch {
	case next == background:
		return true
	case running[alone] > 0:
		return false
	case next == alone:
		return running[shared] == 0
	}
	extra := running[shared] - q.fewest
	return extra < 0 || idle > extra*looksPerJob && running[shared] < q.most
}

// idleMeter reads /proc/stat (proc(5)). Time at a lowered priority, that of background jobs, counts as idle.
type idleMeter struct{ idle, all uint64 }

func (m *idleMeter) spare() float64 {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0
	}
	var user, nice, system, idle, iowait, irq, softirq, steal uint64
	if _, err := fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal); err != nil {
		return 0
	}
	before := *m
	m.idle = nice + idle + iowait
	m.all = m.idle + user + system + irq + softirq + steal
	if before.all == 0 || m.all <= before.all || m.idle < before.idle {
		return 0
	}
	return float64(runtime.NumCPU()) * float64(m.idle-before.idle) / float64(m.all-before.all)
}
