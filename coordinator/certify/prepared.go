package certify

import "mtm"

// A user's prepared transaction is certified when its PREPARE TRANSACTION is replicated (its announcement), but becomes visible much later. Any
// transaction whose snapshot shows it as unfinished is concurrent with it. The History does not keep its tables, so it conflicts with all
// concurrent transactions, unless it is known to be harmless.

// maxAnnouncements bounds the memory for users' prepared transactions: it is the capacity of each of the two maps (recent and older) that record
// until when such a transaction causes no serialization conflict.
const maxAnnouncements = 4096

// announcements records until when each user's prepared transaction causes no serialization conflict. The key is the GID of the commit that
// replicated its PREPARE TRANSACTION. Once another node's transaction commits after the stored Mark, the prepared transaction conflicts with
// concurrent ones. Entries that were not added or looked up recently are evicted.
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

// MayAnnounce records that transaction gid, which is about to commit here, may be the one that replicates a user's PREPARE TRANSACTION. It notes
// until when that prepared transaction causes no serialization conflict. Call it before Finished.
func (h *History) MayAnnounce(gid mtm.GID) {
	switch {
	// Record nothing for another node's transaction that is serializable, or was prepared before this process started. The conflict check then
	// treats the user's prepared transaction that it replicates as unknown.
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
