package certify

import "mtm"

// A user's prepared transaction is certified when its PREPARE TRANSACTION is replicated (its announcement), but becomes visible much later. Any
// transaction whose snapshot shows it as unfinished is concurrent with it. The History does not keep its tables, so it conflicts with all
// concurrent transactions, unless it is known to be harmless.

// maxAnnouncements bounds the entries of each of the two maps in announcements.
const maxAnnouncements = 4096

// announcements maps the GID that announced a user's prepared transaction to a Mark. Once a remote transaction commits after that Mark, the
// prepared transaction conflicts with concurrent ones. Entries that were not added or looked up recently are evicted.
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

// MayAnnounce records that transaction gid, which is about to commit here, may announce a user's prepared transaction. Call it before Finished.
func (h *History) MayAnnounce(gid mtm.GID) {
	switch {
	// A remote transaction that is serializable, or predates the History, gets no entry, and so is treated as unknown.
	case h.remotes[gid] != nil:
	case h.locals[gid] != nil: // PostgreSQL checks a local serializable transaction itself, which is enough until a remote transaction commits.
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
