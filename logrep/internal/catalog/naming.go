package catalog

import (
	"context"
	"maps"
	"sync"

	"mtm"
)

// Naming keeps DDL from overtaking a transaction of this node that has written a name which the DDL takes away: another node would read
// the name with its new meaning.
//
// Such a transaction enters before capture checks its names, and DDL looks here after it is prepared. So one of the two sees the other.
type Naming struct {
	mu       sync.Mutex
	inFlight map[mtm.GID]Named
	pinned   map[mtm.GID]bool
	looks    uint64
}

// Named is a transaction that has written names.
type Named interface {
	// Outdated reports whether one of them may be taken away by what is prepared now.
	Outdated(ctx context.Context) bool
}

// Enter lasts until Leave. A nil t is always outdated.
// The result changes with each call of Await: the caller must then read the log to its end.
func (n *Naming) Enter(gid mtm.GID, t Named) (looks uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight == nil {
		n.inFlight, n.pinned = map[mtm.GID]Named{}, map[mtm.GID]bool{}
	}
	n.inFlight[gid] = t
	return n.looks
}

// Leave says that gid is finished here, or refused.
func (n *Naming) Leave(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pinned[gid] {
		n.inFlight[gid] = nil
	} else {
		delete(n.inFlight, gid)
	}
}

// Pin is for a held-open transaction that may be accepted. If its session is lost, its payload is applied here too, and the log no longer
// knows it. So between Leave and Unpin it counts as outdated.
func (n *Naming) Pin(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight[gid] != nil {
		n.pinned[gid] = true
	}
}

// Unpin says that gid is finished everywhere.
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

func (n *Naming) stands(gid mtm.GID, outdated func(Named) bool) bool {
	t, _ := n.find(gid)
	was := t != nil && outdated(t)
	t, inFlight := n.find(gid)
	return inFlight && (was || t == nil)
}

// Await is for DDL that is prepared. It calls wait for as long as an outdated transaction is in flight, or until that fails.
func (n *Naming) Await(ddl mtm.GID, outdated func(Named) bool, wait func(mtm.GID) error) error {
	n.mu.Lock()
	n.looks++
	earlier := maps.Clone(n.inFlight)
	n.mu.Unlock()
	for gid := range earlier {
		for gid != ddl && n.stands(gid, outdated) {
			if err := wait(gid); err != nil {
				return err
			}
		}
	}
	return nil
}
