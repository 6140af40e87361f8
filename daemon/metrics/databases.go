package metrics

import (
	"sync"

	"mtm/internal/mtm"
)

// Outcomes counts the commits that began on this node.
type Outcomes struct{ Committed, Failed uint64 }

// Databases has the Outcomes of each database. They are kept by ID, so that a rename does not reset them. The zero value is ready.
type Databases struct {
	mu   sync.Mutex
	byID map[mtm.DatabaseID]Outcomes
}

// Count adds a commit whose outcome is err.
func (d *Databases) Count(id mtm.DatabaseID, err *mtm.Error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byID == nil {
		d.byID = map[mtm.DatabaseID]Outcomes{}
	}
	o := d.byID[id]
	if err == nil {
		o.Committed++
	} else {
		o.Failed++
	}
	d.byID[id] = o
}

// Of gives the counts since the daemon started.
func (d *Databases) Of(id mtm.DatabaseID) Outcomes {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.byID[id]
}

// Forget is for a database that was dropped.
func (d *Databases) Forget(id mtm.DatabaseID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.byID, id)
}
