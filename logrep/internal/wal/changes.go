package wal

import "mtm"

// The record of a commit has the messages by which PostgreSQL tells its own sessions which definitions to load again (storage/sinval.h).
// So they name every relation whose triggers, rules, defaults or keys have changed, whatever statement did that.

const (
	invalidationSize = 16
	relationMessage  = -2 // its second number is the OID of a relation, or 0 for all. A kind from 0 on is that of a catalog cache
)

// WatchCatalogs has the reader tell changed of the objects that each committed transaction may have changed, in any database.
func (r *Reader) WatchCatalogs(changed func([]mtm.CatalogChange)) { r.tracker.changed = changed }

// invalidated takes the messages in the record that commits xid.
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
	k.changed(changes)
}

// unhash gives the key of a message for a catalog cache, if that key is one OID, as it is for functions, types and operators. PostgreSQL
// hashes an OID with the last step of MurmurHash3, which is one-to-one. Any other key gives a number that means nothing.
func unhash(h uint32) uint32 {
	h ^= h >> 16
	h *= 0x7ed1b41d // the inverse of 0xc2b2ae35
	h ^= h>>13 ^ h>>26
	h *= 0xa5cb9243 // the inverse of 0x85ebca6b
	return h ^ h>>16
}
