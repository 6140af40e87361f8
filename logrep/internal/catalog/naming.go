package catalog

import (
	"context"
	"maps"
	"sync"

	"mtm"
)

// Naming keeps DDL from overtaking a local transaction that has written an object's name (such as a regclass or enum value) which the DDL renames or
// drops. Another node would otherwise resolve the name with its new meaning.
//
// Such a transaction calls Enter before capture checks its names, and DDL calls Await after it is prepared. So at least one of them sees the other.
type Naming struct {
	mu       sync.Mutex
	inFlight map[mtm.GID]Named
	pinned   map[mtm.GID]bool
	looks    uint64
}

// Named is a transaction in flight whose rows contain the names of objects, such as regclass or enum values.
type Named interface {
	// Outdated reports whether DDL that is prepared now may rename or drop an object that the transaction's rows name.
	Outdated(ctx context.Context) bool
}

// Enter registers transaction gid, whose rows contain object names such as regclass values, so that DDL which renames or drops those objects waits
// for it, until Leave. With a nil t, all DDL waits. looks counts the DDL transactions that have checked for such writers so far. If it has grown
// since the caller's last call, DDL may have missed gid, and the caller must read the WAL to its end.
func (n *Naming) Enter(gid mtm.GID, t Named) (looks uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight == nil {
		n.inFlight, n.pinned = map[mtm.GID]Named{}, map[mtm.GID]bool{}
	}
	n.inFlight[gid] = t
	return n.looks
}

// Leave stops DDL from waiting for gid, a transaction whose rows contain object names, once gid has finished on this node or was refused. If Pin was
// called for gid, all DDL waits for it instead, until Unpin.
func (n *Naming) Leave(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pinned[gid] {
		n.inFlight[gid] = nil
	} else {
		delete(n.inFlight, gid)
	}
}

// Pin makes all DDL wait for gid, a transaction whose rows contain object names, from Leave until Unpin. It is for a transaction that PostgreSQL
// cannot prepare, that its session therefore holds open, and that may be committed. If that session is lost, the transaction's changes are applied on
// this node too, and the WAL reader no longer tracks it.
func (n *Naming) Pin(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight[gid] != nil {
		n.pinned[gid] = true
	}
}

// Unpin stops DDL from waiting for gid, a transaction whose rows contain object names, even after Pin. It is called once the
// transaction has finished on all nodes.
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
