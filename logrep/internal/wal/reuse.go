package wal

// ReusesCatalogPlace reports whether t has written a catalog row at a TID where one of its aborted subtransactions had written one, since
// pruned. Logical decoding remembers by TID which command inserted a catalog row, and keeps the first answer. So it sees the later row too
// early, from the time of the aborted one.
func (t *Transaction) ReusesCatalogPlace() bool {
	if len(t.aborted) == 0 {
		return false
	}
	freed := map[place]bool{}
	for _, e := range t.catalog.entries {
		if e.Op != Inserted && e.Op != Updated {
			continue
		}
		at := place{e.File, e.New}
		if freed[at] {
			return true
		}
		if t.aborted[e.xid] {
			freed[at] = true
		}
	}
	return false
}
