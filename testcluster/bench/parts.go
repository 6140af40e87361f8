package main

import (
	"context"
	"regexp"
	"time"
)

// part is what one node has spent.
type part struct {
	server, daemon                 float64 // processor time, ms
	calls, sleeps, messages, syncs float64 // of the daemon
}

// each combines two parts figure by figure.
func (p part) each(q part, f func(a, b float64) float64) part {
	return part{f(p.server, q.server), f(p.daemon, q.daemon), f(p.calls, q.calls), f(p.sleeps, q.sleeps), f(p.messages, q.messages), f(p.syncs, q.syncs)}
}

var (
	messagesLine = regexp.MustCompile(`(?m)^mtm_peer_messages_total\{.*\} (\S+)`)
	syncsLine    = regexp.MustCompile(`(?m)^` + phaseMetric + `_count\{phase="journal"\} (\S+)`)
)

// spent is what node i has spent since it started, without the system calls.
func (s *system) spent(ctx context.Context, i int) (p part, err error) {
	var took time.Duration
	if took, err = familyTime(s.servers[i : i+1]); err != nil || len(s.daemons) == 0 {
		return part{server: milliseconds(took)}, err
	}
	p.server = milliseconds(took)
	if took, err = familyTime(s.daemons[i : i+1]); err != nil {
		return p, err
	}
	metrics, err := readMetrics(ctx, s.pages[i])
	p.daemon, p.sleeps, p.messages, p.syncs = milliseconds(took), sleepsOf(s.daemons[i]), sumOf(messagesLine, metrics), sumOf(syncsLine, metrics)
	return p, err
}

// partsOf runs a turn, and gives what each node has spent on each of its commits. The calls are NaN if the kernel does not tell.
func (s *system) partsOf(ctx context.Context, turn func() (sample, error)) (_ sample, parts []part, err error) {
	parts = make([]part, len(s.servers))
	for i := range parts {
		if parts[i], err = s.spent(ctx, i); err != nil {
			return sample{}, nil, err
		}
	}
	counters := make([]callCounter, len(s.daemons))
	for i, pid := range s.daemons {
		counters[i], _ = countCalls(pid) // the report says so
	}
	one, err := turn()
	for i, c := range counters {
		parts[i].calls = -c.stop()
	}
	for i := 0; err == nil && i < len(parts); i++ {
		var now part
		now, err = s.spent(ctx, i)
		parts[i] = now.each(parts[i], func(a, b float64) float64 { return (a - b) / float64(one.count) })
	}
	return one, parts, err
}
