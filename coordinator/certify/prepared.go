package certify

import "mtm"

// A user's prepared transaction is certified with its announcement, but becomes visible much later. A transaction whose snapshot shows
// it as unfinished is concurrent with it. Its tables are not kept: it conflicts with all, unless it is known to be harmless.

// maxAnnouncements bounds each half of announcements.
const maxAnnouncements = 4096

// announcements holds, for each that it knows, the moment after which a remote commit makes it conflict. Those that were not added or asked
// for lately are forgotten.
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

// MayAnnounce notes that a transaction that is about to commit here may announce a user's prepared transaction. It precedes Finished.
func (h *History) MayAnnounce(gid mtm.GID) {
	switch {
	case h.remotes[gid] != nil: // serializable, or inherited: as unknown
	case h.locals[gid] != nil: // PostgreSQL checks it, which is enough until a remote transaction overtakes it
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
