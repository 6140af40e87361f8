package nodestate

import (
	"context"
	"maps"
	"sync"

	"mtm/internal/mtm"
)

// Naming keeps DDL that renames or drops an object from committing before a local transaction whose rows refer to that object, as regclass or enum
// values do. Such values are replicated as names, so another node would otherwise resolve the name with its new meaning.
//
// Such a transaction registers (Enter) before it looks for prepared DDL, and DDL looks for such transactions (Await) after it is prepared. So either
// the transaction fails with a conflict, or the DDL waits for it.
type Naming struct {
	mu       sync.Mutex
	inFlight map[mtm.GID]Named
	pinned   map[mtm.GID]bool
	looks    uint64
}

// Named is a committing transaction whose regclass or enum values name objects. DDL that renames or drops those objects must wait for it.
type Named interface {
	// Outdated reports whether a currently prepared DDL transaction may rename or drop an object to which this transaction's rows refer, as regclass
	// or enum values do. Those values are replicated as names, which the DDL would make wrong.
	Outdated(ctx context.Context) bool
}

// Enter makes DDL wait, until Leave, if it renames or drops an object that transaction gid names in regclass or similar values. t recognizes such
// DDL; if it is nil, all DDL waits. looks counts the DDL transactions so far. If it has grown, one may have missed gid, so the caller must read the
// WAL to its end, and fail gid if that DDL affects its names.
func (n *Naming) Enter(gid mtm.GID, t Named) (looks uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight == nil {
		n.inFlight, n.pinned = map[mtm.GID]Named{}, map[mtm.GID]bool{}
	}
	n.inFlight[gid] = t
	return n.looks
}

// Leave stops DDL from waiting for transaction gid, whose rows name objects as regclass values do, once gid has ended on this node. But if gid may
// have to be redone here after the loss of its session (see Pin), all DDL waits from now until Unpin.
func (n *Naming) Leave(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pinned[gid] {
		n.inFlight[gid] = nil
	} else {
		delete(n.inFlight, gid)
	}
}

// Pin is for a transaction gid whose rows name objects, as regclass values do, and that PostgreSQL cannot prepare. If its session is lost after the
// cluster has decided to commit, this node must redo its changes, so the names must stay valid. They are tracked only until the local transaction
// ends (Leave), so Pin makes all DDL wait from then until Unpin.
func (n *Naming) Pin(gid mtm.GID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inFlight[gid] != nil {
		n.pinned[gid] = true
	}
}

// Unpin unconditionally releases the DDL that waits for transaction gid, whose rows name objects as regclass values do. It is called once gid has
// finished on all nodes, so that a rename or drop can no longer invalidate those names.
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

// PinNames says that gid, which a session holds open, may be accepted from now on, or that it is finished everywhere. c may be nil.
func (c *Catalog) PinNames(gid mtm.GID, on bool) {
	switch {
	case c == nil:
	case on:
		c.Naming.Pin(gid)
		c.Committing(gid)
	default:
		c.Naming.Unpin(gid)
		c.Released(gid)
	}
}

// UnknownNames says that gid, which a session of an earlier process held open, may be applied here again. DDL waits until it is finished.
func (c *Catalog) UnknownNames(gid mtm.GID) { c.Naming.Enter(gid, nil) }
