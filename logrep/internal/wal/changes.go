package wal

import "mtm/internal/mtm"

// A commit record has the invalidation messages that make PostgreSQL's sessions reload cached definitions (storage/sinval.h). The messages
// therefore name every relation whose triggers, rules, defaults or keys have changed, whatever statement changed them.

const (
	invalidationSize = 16
	// relationMessage is the kind of a relcache invalidation, whose second number is the relation's OID, or 0 for all relations. Kinds from 0 up
	// identify catalog caches.
	relationMessage = -2
)

// WatchCatalogs makes the reader call changed with the objects that each committed transaction may have changed, in any database. Each call
// adds a watcher.
func (r *Reader) WatchCatalogs(changed func([]mtm.CatalogChange)) {
	r.tracker.changed = append(r.tracker.changed, changed)
}

// invalidated decodes the invalidation messages in the commit record of xid, and passes the objects that they name to k.changed.
func (k *tracker) invalidated(xid uint32, messages []byte) {
	if k.changed == nil || len(messages) == 0 {
		return
	}
	var changes []mtm.CatalogChange
	seen := map[mtm.CatalogChange]bool{}
	for ; len(messages) >= invalidationSize; messages = messages[invalidationSize:] {
		kind, change := int8(messages[0]), mtm.CatalogChange{Database: order.Uint32(messages[4:]), XID: xid, OID: order.Uint32(messages[8:])}
		if kind >= 0 {
			change.OID = unhash(change.OID)
		}
		if (kind >= 0 || kind == relationMessage) && change.Database != 0 && !seen[change] {
			changes, seen[change] = append(changes, change), true
		}
	}
	for _, changed := range k.changed {
		changed(changes)
	}
}

// unhash recovers the key from the hash in a catalog cache invalidation, if the key is one OID, as it is for functions, types and operators.
// PostgreSQL hashes an OID with the last step of MurmurHash3, which is one-to-one. For any other key the result is meaningless.
func unhash(h uint32) uint32 {
	h ^= h >> 16
	h *= 0x7ed1b41d // the inverse of 0xc2b2ae35
	h ^= h>>13 ^ h>>26
	h *= 0xa5cb9243 // the inverse of 0x85ebca6b
	return h ^ h>>16
}
