package rowlock

import (
	"slices"
	"sync"

	"mtm/internal/mtm"
)

// Busy caches the rows of one database that this node's sessions have found locked by other sessions in the cluster. With it, a statement with
// SKIP LOCKED need not discover those rows one by one. The rows may be free by now. The zero value is ready to use.
type Busy struct {
	mu     sync.Mutex
	tables map[mtm.TableName]map[mtm.RowID]mtm.LockedRow
	count  int
}

// maxBusy limits the rows in a Busy, the cache of rows that were found locked in the cluster. When the limit is exceeded, the cache is emptied.
const maxBusy = 2 * mtm.MaxLockedRows

func (b *Busy) add(rows []mtm.LockedRow) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.tables == nil || b.count+len(rows) > maxBusy {
		b.tables, b.count = map[mtm.TableName]map[mtm.RowID]mtm.LockedRow{}, 0
	}
	for _, row := range rows {
		if b.tables[row.Key.Table] == nil {
			b.tables[row.Key.Table] = map[mtm.RowID]mtm.LockedRow{}
		}
		table := b.tables[row.Key.Table]
		b.count -= len(table)
		table[row.Key.Row] = row
		b.count += len(table)
	}
}

func (b *Busy) remove(rows []mtm.LockedRow) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, row := range rows {
		table := b.tables[row.Key.Table]
		b.count -= len(table)
		if delete(table, row.Key.Row); len(table) == 0 {
			delete(b.tables, row.Key.Table)
		}
		b.count += len(table)
	}
}

// of lists the rows of the given tables that were recently found locked elsewhere in the cluster, and that SKIP LOCKED probably has to skip. Each row
// gets the lock mode that is given for its table.
func (b *Busy) of(tables map[mtm.TableName]mtm.LockMode) (rows []mtm.LockedRow) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for table, mode := range tables {
		for _, row := range b.tables[table] {
			row.Mode = mode
			rows = append(rows, row)
		}
	}
	return rows
}

// lacks returns those rows of table that are not yet cached as locked elsewhere in the cluster. It filters rows in place.
func (b *Busy) lacks(table mtm.TableName, rows []mtm.RowID) []mtm.RowID {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.DeleteFunc(rows, func(id mtm.RowID) bool { return b.tables[table][id].Key.Row != 0 })
}
