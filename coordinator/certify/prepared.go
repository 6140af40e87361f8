package certify

import "mtm"

// A transaction that a user prepares with PREPARE TRANSACTION is checked for serialization conflicts at that point, but becomes visible much later.
// Its tables are not remembered that long, so every SERIALIZABLE transaction whose snapshot shows it as unfinished is aborted. There are two
// exceptions: the prepared one is not SERIALIZABLE; or it ran on this node, where PostgreSQL checks it, and no SERIALIZABLE transaction of another
// node has committed since.

// maxAnnouncements bounds the cache of users' prepared transactions (PREPARE TRANSACTION) that are known to cause no serialization conflict across
// nodes. When the cache's newer map has this many entries, its older map is discarded.
const maxAnnouncements = 4096

// announcements caches which of the users' prepared transactions (PREPARE TRANSACTION) need not abort concurrent SERIALIZABLE ones. The key is the GID
// under which the PREPARE was replicated. The exemption ends when another node's SERIALIZABLE transaction commits after the stored time, which is
// never for one that is not SERIALIZABLE. Entries that were not used recently are evicted.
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

// MayAnnounce is called, before Finished, when gid commits and may be the transaction that replicates a user's PREPARE TRANSACTION. While the user's
// transaction stays prepared, it normally aborts all concurrent SERIALIZABLE ones. MayAnnounce exempts it from that if it is not SERIALIZABLE, or for
// a time if it ran on this node, where PostgreSQL checks it.
func (h *History) MayAnnounce(gid mtm.GID) {
	switch {
	// The user's prepared transaction is SERIALIZABLE and of another node, or was prepared before this process started. Record nothing: by default,
	// another node's prepared transaction aborts every concurrent SERIALIZABLE one.
	case h.remotes[gid] != nil:
	// The user's prepared transaction is SERIALIZABLE and ran on this node, so PostgreSQL detects its conflicts with local ones. Record the time: once
	// another node's transaction commits after it, with reads that PostgreSQL cannot see, all concurrent ones must abort.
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
