package certify

import "mtm"

// A transaction that a user prepares with PREPARE TRANSACTION is checked for serialization conflicts at that point, but becomes visible much later.
// Any transaction whose snapshot shows it as unfinished is concurrent with it. The History does not keep which tables the prepared transaction
// used, so it conflicts with all concurrent transactions. There are two exceptions: it is not SERIALIZABLE; or it ran on this node, where
// PostgreSQL checks it, and no SERIALIZABLE transaction of another node has committed since.

// maxAnnouncements is the capacity of each of the two maps (recent and older) of users' prepared transactions that are exempt from serialization
// conflicts across nodes. Such a transaction either is not SERIALIZABLE, or ran on this node, where PostgreSQL checks it.
const maxAnnouncements = 4096

// announcements holds, for transactions that users prepared with PREPARE TRANSACTION, the logical time up to which each is exempt from
// serialization conflicts across nodes. One that is not SERIALIZABLE is exempt for ever. One of this node is exempt until another node's
// SERIALIZABLE transaction commits, since PostgreSQL sees only local conflicts. The key is the GID under which the PREPARE was replicated. Entries
// that were not used recently are evicted.
type announcements struct{ recent, older map[mtm.GID]Mark }

func (a *announcements) put(gid mtm.GID, until Mark) {
	if a.recent == nil || len(a.recent) >= maxAnnouncements {
		a.recent, a.older = map[mtm.GID]Mark{}, a.recent
	}
	a.recent[gid] = until
}

func (a *announcements) get(gid mtm.GID) (until Mark, known bool) {
	if until, known = a.recent[gid]; known {
		return until, true
	}
	if until, known = a.older[gid]; known {
		a.put(gid, until)
	}
	return until, known
}

// MayAnnounce is called, before Finished, for a committing transaction gid that may bring a user's PREPARE TRANSACTION to all nodes. It exempts the
// user's transaction from serialization conflicts: for ever if that is not SERIALIZABLE; and if it ran on this node, where PostgreSQL checks it,
// until another node's SERIALIZABLE transaction commits.
func (h *History) MayAnnounce(gid mtm.GID) {
	switch {
	// A user's prepared transaction gets no exemption from serialization conflicts if it is SERIALIZABLE and of another node, or was prepared
	// before this process started. Without an entry in h.announced, one of another node conflicts with every concurrent transaction.
	case h.remotes[gid] != nil:
	// The user's prepared transaction is SERIALIZABLE and ran on this node, so PostgreSQL detects its conflicts with local transactions. That
	// suffices until another node's transaction commits, whose reads PostgreSQL cannot see. From then on it conflicts with every concurrent one.
	case h.locals[gid] != nil:
		h.announced.put(gid, h.now)
	default:
		h.announced.put(gid, never)
	}
}

func (h *History) pendingConflict(t Transaction) (Conflict, bool) {
	lastRemote := max(h.committed.reads.last.at, h.committed.writes.last.at)
	for _, gid := range t.Pending {
		until, known := h.announced.get(gid)
		if lastRemote > until || !known && gid.Origin != t.GID.Origin {
			return Conflict{With: gid, Pending: true}, true
		}
	}
	return Conflict{}, false
}
