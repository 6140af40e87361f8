package devcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// This file is about Options.OwnCPUs. Nodes on one machine get in each other's way as machines of their own would not: a commit wakes dozens of processes of
// all nodes, each interrupts another one, and they carry their data from processor to processor (docs/contributing/testing.md).

// usableCPUs are the processors that this process may use.
func usableCPUs() (cpus []int) {
	var set unix.CPUSet
	if unix.SchedGetaffinity(0, &set) != nil {
		return nil
	}
	for i := 0; len(cpus) < set.Count(); i++ {
		if set.IsSet(i) {
			cpus = append(cpus, i)
		}
	}
	return cpus
}

// ownCPUs are those of usable that the i-th of n nodes gets, from 0. Where there are fewer than nodes, some nodes share one, the same number each, and
// the nodes that are left over run wherever there is room.
func ownCPUs(usable []int, i, n int) []int {
	switch all := len(usable); {
	case all >= n:
		return usable[i*all/n : (i+1)*all/n]
	case i < n-n%all:
		return usable[i%all : i%all+1]
	}
	return usable
}

// on calls start, which makes a process, so that it and all that it makes use these processors only, and as SCHED_BATCH: who wakes up interrupts nobody.
// Where the system does not allow that, they run as any other.
func on(cpus []int, start func() error) error {
	if len(cpus) == 0 {
		return start()
	}
	runtime.LockOSThread() // a process inherits from the thread that makes it
	defer runtime.UnlockOSThread()
	var before, set unix.CPUSet
	for _, cpu := range cpus {
		set.Set(cpu)
	}
	if unix.SchedGetaffinity(0, &before) == nil && unix.SchedSetaffinity(0, &set) == nil {
		defer unix.SchedSetaffinity(0, &before) //nolint:errcheck // it was allowed before
	}
	if policy, err := unix.SchedGetAttr(0, 0); err == nil && policy.Policy == unix.SCHED_NORMAL {
		batch := *policy
		batch.Policy = unix.SCHED_BATCH
		if unix.SchedSetAttr(0, &batch, 0) == nil {
			defer unix.SchedSetAttr(0, policy, 0) //nolint:errcheck // as above
		}
	}
	return start()
}

// This is Options.EqualCPU: a control group for each node. Without it whoever has more processes gets more: when a node dies, some 30 PostgreSQL processes end at
// once, and the others, whose first commits wait for a processor meanwhile, look slower than on machines of their own (docs/contributing/testing.md).

// planGroup makes the control group of a node, and gives its directory; "": the system has none, or does not allow it.
func planGroup(cluster string, id int) string {
	for weight, base := range map[string]string{"cpu.shares": "/sys/fs/cgroup/cpu", "cpu.weight": "/sys/fs/cgroup"} { // versions 1 and 2
		dir := filepath.Join(base, fmt.Sprintf("%s-node%d", cluster, id))
		if os.Mkdir(dir, 0o755) != nil {
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, weight)); err == nil {
			return dir
		}
		_ = os.Remove(dir)
	}
	return ""
}

// joinGroup puts a new process, with all that it will make, into a group, which is gone if all who were in it are. Where that fails it runs as any other.
func joinGroup(dir string, pid int) {
	if dir != "" {
		_ = os.Mkdir(dir, 0o755)
		_ = os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0)
	}
}

// niceVariable holds a nice value for each mtmd. It stands in for CPUWeight of mtmd.service where several clusters share a machine: without
// it, mtmd has the share of one PostgreSQL process, and 50 ms of work can take longer than heartbeat_recv_timeout.
const niceVariable = "MTM_NICE"

// renice sets the nice value of a process's session, by which Linux shares the processors (sched(7)). Where that fails it runs as any other.
func renice(pid int, nice string) {
	if nice != "" {
		_ = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", pid), []byte(nice), 0)
	}
}

// removeGroups waits a little for the last processes: who was killed is in its group until it is gone for good.
func (c *Cluster) removeGroups(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return c.forEach(func(n *node) error {
		if n.CPUGroup == "" {
			return nil
		}
		return poll(ctx, "the end of "+n.CPUGroup, func(context.Context) error {
			if err := os.Remove(n.CPUGroup); !errors.Is(err, os.ErrNotExist) {
				return err
			}
			return nil
		})
	})
}
