package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// usage is processor time, in user and kernel mode, by kind of process.
type usage struct {
	servers time.Duration // PostgreSQL or MariaDB, on all nodes
	daemons time.Duration // mtmd on all nodes, or PgBouncer
	client  time.Duration
}

func (u usage) total() time.Duration { return u.servers + u.daemons + u.client }

func (u usage) minus(earlier usage) usage {
	return usage{servers: u.servers - earlier.servers, daemons: u.daemons - earlier.daemons, client: u.client - earlier.client}
}

// processes are those of a system, by id. Their children count with them.
type processes struct {
	servers, daemons []int
}

// meter measures processor time. The client is this program, with the programs that it runs to their end, but without the meter's own work.
type meter struct {
	processes
	start usage
}

func (p processes) startMeter() (meter, error) {
	u, err := p.used()
	if err != nil {
		return meter{}, err
	}
	u.client, err = clientTime()
	return meter{p, u}, err
}

// read is the time that was used since the start.
func (m meter) read() (usage, error) {
	client, err := clientTime()
	if err != nil {
		return usage{}, err
	}
	u, err := m.used()
	u.client = client
	return u.minus(m.start), err
}

func clientTime() (time.Duration, error) {
	self, err := readProcess(os.Getpid())
	return self.own + self.reaped, err
}

func (p processes) used() (u usage, err error) {
	if u.servers, err = familyTime(p.servers); err != nil {
		return u, err
	}
	u.daemons, err = familyTime(p.daemons)
	return u, err
}

// metered adds to the sample of a turn the processor time that it took.
func (p processes) metered(turn func() (sample, error)) (sample, error) {
	m, err := p.startMeter()
	if err != nil {
		return sample{}, err
	}
	s, err := turn()
	if err != nil {
		return sample{}, err
	}
	s.cpu, err = m.read()
	return s, err
}

// familyTime is the processor time of processes and of their children, living or not.
func familyTime(parents []int) (time.Duration, error) {
	// A child's time moves to its parent when it is reaped. If that happens during the reading, it is counted twice or not at all.
	for range 100 {
		before, err := timeOf(parents, func(p process) time.Duration { return p.reaped })
		if err != nil {
			return 0, err
		}
		children := childrenTime(parents)
		after, err := timeOf(parents, func(p process) time.Duration { return p.reaped })
		if err != nil {
			return 0, err
		}
		if before == after {
			own, err := timeOf(parents, func(p process) time.Duration { return p.own })
			return own + after + children, err
		}
	}
	return 0, errors.New("could not read the processor time: child processes keep ending")
}

func timeOf(pids []int, part func(process) time.Duration) (sum time.Duration, err error) {
	for _, pid := range pids {
		p, err := readProcess(pid)
		if err != nil {
			return 0, fmt.Errorf("a server has ended: %w", err)
		}
		sum += part(p)
	}
	return sum, nil
}

func childrenTime(parents []int) (sum time.Duration) {
	if len(parents) == 0 {
		return 0
	}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // fails only for a bad pattern
	for _, dir := range dirs {
		pid, err := strconv.Atoi(filepath.Base(dir))
		if err != nil {
			continue
		}
		if p, err := readProcess(pid); err == nil && slices.Contains(parents, p.parent) {
			sum += p.own + p.reaped
		}
	}
	return sum
}

// process is a part of /proc/PID/stat.
type process struct {
	parent int
	own    time.Duration // all its threads
	reaped time.Duration // its children that have ended
}

func readProcess(pid int) (process, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return process{}, err
	}
	return parseProcess(text)
}

// clockTick is the unit of times in /proc (USER_HZ).
const clockTick = 10 * time.Millisecond

// parseProcess reads fields 4 and 14 to 17 (proc(5)). Field 2, the name, may hold spaces and brackets.
func parseProcess(stat []byte) (process, error) {
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) < 15 {
		return process{}, fmt.Errorf("process status %q is too short", stat)
	}
	var values [5]int
	for i, field := range []int{4, 14, 15, 16, 17} {
		var err error
		if values[i], err = strconv.Atoi(fields[field-3]); err != nil {
			return process{}, fmt.Errorf("process status %q: %w", stat, err)
		}
	}
	return process{parent: values[0], own: time.Duration(values[1]+values[2]) * clockTick, reaped: time.Duration(values[3]+values[4]) * clockTick}, nil
}

// resetPeakMemory makes the present resident size of each process its peak (proc(5), clear_refs).
func resetPeakMemory(pids []int) (err error) {
	for _, pid := range pids {
		err = errors.Join(err, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0o200))
	}
	return err
}

var peakLine = regexp.MustCompile(`(?m)^VmHWM:\s*(\d+) kB`)

// peakMemory is the largest resident size that any of the processes has had, in MiB.
func peakMemory(pids []int) (mib float64, err error) {
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err != nil {
			return 0, err
		}
		m := peakLine.FindSubmatch(text)
		if m == nil {
			return 0, fmt.Errorf("process %d has ended", pid)
		}
		kib, err := strconv.ParseFloat(string(m[1]), 64)
		if err != nil {
			return 0, err
		}
		mib = max(mib, kib/1024)
	}
	return mib, nil
}
