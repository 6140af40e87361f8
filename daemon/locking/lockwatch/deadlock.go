package lockwatch

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/proto/mtmpb"
)

// This file finds deadlocks among waits. It does no I/O.

// edge says that waiter cannot go on before blocker does. It is equal in two readings only if it is the same wait.
type edge struct {
	waiter, blocker mtm.LockOwner
	since           int64  // by the clock of the node where it waits; 0: unknown
	what            string // "ExclusiveLock on advisory lock 1"
	waiterIsRemote  bool   // the waiter waits outside its own PostgreSQL
	blockerIsRemote bool   // the blocker holds the lock by a reservation
}

// wait is an edge in one reading.
type wait struct {
	edge
	waited time.Duration
}

// cycle is a deadlock. Its first waiter is the victim.
type cycle []wait

// waitsOf lists the waits of all nodes, with each reservation replaced by its owner. It leaves out the cycles within one PostgreSQL, which
// chooses a victim of its own.
func waitsOf(nodes []*mtmpb.NodeLocks) (waits []wait) {
	for _, n := range nodes {
		var inPostgres []wait
		for _, row := range n.Rows {
			for _, blocker := range row.Blockers {
				w := wait{waited: time.Duration(row.Waited) * time.Microsecond, edge: edge{
					waiter: mtm.LockOwner{Node: mtm.NodeID(n.Node), PID: row.Pid}, blocker: ownerOf(blocker), since: row.Since, what: describeWait(row),
				}}
				switch {
				case row.Source != mtmpb.LockSource_LOCK_SOURCE_POSTGRES:
					w.waiterIsRemote = true
					waits = append(waits, w)
				case blocker.Pid != 0 && row.Since != 0: // a prepared transaction waits for no session's lock; a new wait has no start yet
					inPostgres = append(inPostgres, w)
				}
			}
		}
		local := components(inPostgres)
		for _, w := range inPostgres {
			if local[w.waiter] == local[w.blocker] {
				continue
			}
			if owner := n.Reserved[w.waiter.PID]; owner != nil {
				w.waiter, w.waiterIsRemote = ownerOf(owner), true
			}
			if owner := n.Reserved[w.blocker.PID]; owner != nil {
				w.blocker, w.blockerIsRemote = ownerOf(owner), true
			}
			waits = append(waits, w)
		}
	}
	return waits
}

func describeWait(row *mtmpb.LockRow) string {
	switch row.Locktype {
	case "retry":
		return "the retry of its statement"
	case "tuple":
		return row.Mode + " on a row of relation " + row.Object
	case "advisory":
		return row.Mode + " on advisory lock " + row.Object
	}
	return strings.TrimSpace(row.Mode + " on " + row.Locktype + " " + row.Object)
}

// lasting lists the waits of second that first has too.
func lasting(first, second []wait) []wait {
	known := make(map[edge]bool, len(first))
	for _, w := range first {
		known[w.edge] = true
	}
	return slices.DeleteFunc(second, func(w wait) bool { return !known[w.edge] })
}

// deadlocks lists one cycle of each group of sessions that wait for each other. Its victim began its wait last, of those that wait or hold
// across nodes: the other sessions' nodes may not be looking. The result does not depend on the order of waits.
func deadlocks(waits []wait) (cycles []cycle) {
	group := components(waits)
	waits = slices.DeleteFunc(slices.Clone(waits), func(w wait) bool { return w.waiter == w.blocker || group[w.waiter] != group[w.blocker] })
	slices.SortFunc(waits, func(a, b wait) int {
		return cmp.Or(cmp.Compare(b.since, a.since), compareOwners(a.waiter, b.waiter), compareOwners(a.blocker, b.blocker), cmp.Compare(a.what, b.what))
	})
	reserves := map[mtm.LockOwner]bool{}
	for _, w := range waits {
		reserves[w.blocker] = reserves[w.blocker] || w.blockerIsRemote
	}
	done := map[int]bool{}
	for _, w := range waits {
		if g := group[w.waiter]; !done[g] && (w.waiterIsRemote || reserves[w.waiter]) {
			done[g] = true
			cycles = append(cycles, shortestCycle(w, waits))
		}
	}
	return cycles
}

func compareOwners(a, b mtm.LockOwner) int {
	return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.PID, b.PID))
}

func byWaiter(waits []wait) map[mtm.LockOwner][]wait {
	out := map[mtm.LockOwner][]wait{}
	for _, w := range waits {
		out[w.waiter] = append(out[w.waiter], w)
	}
	return out
}

// shortestCycle leads from first back to its waiter. There must be a way.
func shortestCycle(first wait, waits []wait) (c cycle) {
	out := byWaiter(waits)
	reachedBy := map[mtm.LockOwner]wait{first.blocker: first}
	for next := []mtm.LockOwner{first.blocker}; len(next) > 0; next = next[1:] {
		for _, w := range out[next[0]] {
			if _, seen := reachedBy[w.blocker]; !seen {
				reachedBy[w.blocker], next = w, append(next, w.blocker)
			}
		}
	}
	for w := reachedBy[first.waiter]; w != first; w = reachedBy[w.waiter] {
		c = append(c, w)
	}
	c = append(c, first)
	slices.Reverse(c)
	return c
}

// components gives two sessions the same number if each waits for the other, directly or not (Tarjan, Depth-First Search and Linear Graph
// Algorithms, 1972).
func components(waits []wait) map[mtm.LockOwner]int {
	out := byWaiter(waits)
	index, component := map[mtm.LockOwner]int{}, map[mtm.LockOwner]int{}
	var stack []mtm.LockOwner
	var visit func(mtm.LockOwner) (lowest int)
	visit = func(o mtm.LockOwner) (lowest int) {
		lowest, depth := len(index)+1, len(stack)
		index[o], stack = lowest, append(stack, o)
		for _, w := range out[o] {
			if index[w.blocker] == 0 {
				lowest = min(lowest, visit(w.blocker))
			} else if component[w.blocker] == 0 {
				lowest = min(lowest, index[w.blocker])
			}
		}
		if lowest == index[o] {
			for _, member := range stack[depth:] {
				component[member] = lowest
			}
			stack = stack[:depth]
		}
		return lowest
	}
	for _, w := range waits {
		if index[w.waiter] == 0 {
			visit(w.waiter)
		}
	}
	return component
}

// failure is the victim's error, worded as PostgreSQL's.
func (c cycle) failure() *mtm.Error {
	lines := make([]string, len(c))
	for i, w := range c {
		lines[i] = fmt.Sprintf("Process %d on node %d waits for %s; blocked by %v.", w.waiter.PID, w.waiter.Node, w.what, w.blocker)
	}
	return &mtm.Error{
		Code: pgpool.CodeDeadlock, Msg: "deadlock detected", Detail: strings.Join(lines, "\n"),
		Hint: "Retry the transaction. To avoid this, take locks in the same order on all nodes.",
	}
}
