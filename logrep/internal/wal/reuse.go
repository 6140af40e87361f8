package wal

// ReusesCatalogPlace reports whether it has put a catalog row where an aborted subtransaction of its own had put one, which was pruned
// meanwhile. Logical decoding remembers by place which command inserted a catalog row, and keeps the first answer. So it sees the later
// row from the time of the aborted one on.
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
