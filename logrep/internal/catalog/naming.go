package catalog

import (
	"context"
	"maps"
	"sync"

	"mtm"
)

// Naming keeps DDL that renames or drops an object from committing before a local transaction whose rows refer to that object, as regclass or enum
// values do. Such values are replicated as names, so another node would otherwise resolve the name with its new meaning.
//
// Such a transaction calls Enter before it is checked against prepared DDL, and DDL calls Await after it is prepared. So at
// least one of them sees the other.
type Naming struct {
	mu       sync.Mutex
	inFlight map[mtm.GID]Named
	pinned   map[mtm.GID]bool
	looks    uint64
}

// Named is a transaction in flight whose rows contain the names of objects, such as regclass or enum values.
type Named interface {
	// Outdated reports whether a currently prepared DDL transaction may rename or drop an object to which this transaction's rows refer, as regclass
	// or enum values do. Those values are replicated as names, which the DDL would make wrong.
	Outdated(ctx context.Context) bool
}

// Enter registers transaction gid, whose rows contain object names such as regclass values, so that DDL which renames or drops those
// objects waits for it, until Leave. With a nil t, all DDL waits. looks counts the DDL transactions that have checked for such writers so
// far. If it has grown since the caller's last call, one of them may have missed gid, so the caller must read the WAL to its end, to find
// that DDL and check gid against it.
func (n *Naming) Enter(gid mtm.GID, t Named) (looks uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight == nil {
		n.inFlight, n.pinned = map[mtm.GID]Named{}, map[mtm.GID]bool{}
	}
	n.inFlight[gid] = t
	return n.looks
}

// Leave ends the registration of transaction gid, once gid has finished on this node or was refused. Until then, DDL waited if it
// renamed or dropped an object that gid's rows refer to by name. If gid's changes may yet be applied here again (Pin was called), DDL
// of any kind waits from now until Unpin.
func (n *Naming) Leave(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pinned[gid] {
		n.inFlight[gid] = nil
	} else {
		delete(n.inFlight, gid)
	}
}

// Pin is for a transaction gid whose rows refer to objects by name, as regclass values do, and that may be committed while its session holds it open,
// because PostgreSQL cannot prepare it. If that session is lost, the changes are applied on this node too, and their names must still be valid. mtm
// then no longer knows which DDL would affect them, so Pin makes all DDL wait from the end of the local transaction (Leave) until Unpin.
func (n *Naming) Pin(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight[gid] != nil {
		n.pinned[gid] = true
	}
}

// Unpin lets all DDL proceed that waits for transaction gid, whose rows refer to objects by name, as regclass values do. It is called once gid has
// finished on all nodes, so that a rename or drop can no longer invalidate those names. Unlike Leave, it also ends the longer wait that Pin requests.
func (n *Naming) Unpin(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.pinned, gid)
	delete(n.inFlight, gid)
}

func (n *Naming) find(gid mtm.GID) (t Named, inFlight bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	t, inFlight = n.inFlight[gid]
	return t, inFlight
}

func (n *Naming) blocksDDL(gid mtm.GID, outdated func(Named) bool) bool {
	t, _ := n.find(gid)
	was := t != nil && outdated(t)
	t, inFlight := n.find(gid)
	return inFlight && (was || t == nil)
}

// Await holds back the prepared DDL transaction ddl while an earlier transaction in flight names an object that the DDL may rename or drop. It calls
// wait repeatedly with that transaction's GID, and returns the first error of wait.
func (n *Naming) Await(ddl mtm.GID, outdated func(Named) bool, wait func(mtm.GID) error) error {
	n.mu.Lock()
	n.looks++
	earlier := maps.Clone(n.inFlight)
	n.mu.Unlock()
	for gid := range earlier {
		for gid != ddl && n.blocksDDL(gid, outdated) {
			if err := wait(gid); err != nil {
				return err
			}
		}
	}
	return nil
}
