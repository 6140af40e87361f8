package gateway

import (
	"context"
	"time"
)

// Readers is told when sessions use PostgreSQL. A node that none uses may lag behind acknowledged commits.
type Readers interface {
	// Enter returns when the node has caught up, and it keeps up until Leave. Leave follows an error too.
	Enter(ctx context.Context) error
	Leave()
}

// SetReaders must be called before Run.
func (s *Server) SetReaders(r Readers) { s.readers = r }

// reading is a session's state as a reader. It lasts from the first byte of a request until the session is at rest: not only
// statements take snapshots, and one request may take many.
type reading struct {
	entered bool
	stale   error // why its statements are refused; nil: they are not
}

// adminWait is how long an operator, who must get in while the node is in trouble, waits for it to catch up.
const adminWait = time.Second

// startReading precedes each input of the client. mu is held, and released meanwhile.
func (d *driver) startReading() {
	if d.srv.readers == nil || d.reading.entered && d.reading.stale == nil {
		return
	}
	d.stopReading()
	ctx := d.ctx
	if d.features.admin.Load() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, adminWait)
		defer cancel()
	}
	var err error
	d.unlocked(func() { err = d.srv.readers.Enter(ctx) })
	d.reading = reading{entered: true, stale: err}
}

// stopReading may be called at any time, with mu held.
func (d *driver) stopReading() {
	if d.reading.entered {
		d.reading.entered = false
		d.srv.readers.Leave()
	}
}
