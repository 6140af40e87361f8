package certify

import "mtm/internal/mtm"

// A transaction that a user prepares with PREPARE TRANSACTION is checked for serialization conflicts at that point, but becomes visible much later.
// Its tables are not remembered that long, so every SERIALIZABLE transaction for which it is pending is aborted. There are two exemptions: the
// pending one is not SERIALIZABLE; or it is local, so that PostgreSQL checks it, and no remote transaction has committed since.

// maxAnnouncements bounds the cache of exempt announcements. When the cache's newer map has this many entries, its older map is discarded.
const maxAnnouncements = 4096

// announcements caches the exempt announcements by GID. The exemption ends when a remote transaction commits after the stored time, which is never
// for one that is not SERIALIZABLE. Entries that were not used recently are evicted.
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

// MayAnnounce is called, before Finished, when gid commits and may be an announcement. While the user's transaction is pending, it normally aborts
// all concurrent SERIALIZABLE ones. MayAnnounce exempts it from that if it is not SERIALIZABLE, or for a time if it is local, since PostgreSQL then
// checks it.
func (h *History) MayAnnounce(gid mtm.GID) {
	switch {
	// The user's transaction is remote, or was prepared before this process started. Record nothing: by default, another node's pending transaction
	// aborts every concurrent SERIALIZABLE one.
	case h.remotes[gid] != nil:
	// The user's transaction is local, so PostgreSQL detects its conflicts with local ones. Record the time: once a remote transaction commits after
	// it, with reads that PostgreSQL cannot see, all concurrent ones must abort.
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
