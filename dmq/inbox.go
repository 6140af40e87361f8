package dmq

import (
	"context"
	"slices"
	"sync"

	"mtm/internal/mtm"
)

// event is one call of the sink: a message, or the link going up or down.
type event struct {
	message     mtm.Message
	size        int
	up, down    bool
	incarnation uint64
}

// inbox keeps the order of what one peer's link brings, until the sink takes it. put never waits, so that the link's
// state can change at any time; who receives from the network asks for room first.
type inbox struct {
	mu      sync.Mutex
	events  []event
	spare   []event // the next buffer for events
	claimed bool    // a goroutine is calling the sink
	bytes   int
	limit   int
	filled  chan struct{} // capacity 1
	room    chan struct{} // capacity 1
}

func newInbox(limit int) *inbox {
	return &inbox{limit: limit, filled: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

func (b *inbox) put(all ...event) {
	b.add(all...)
	signal(b.filled)
}

// add is put for a caller that sees to the delivery.
func (b *inbox) add(all ...event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range all {
		b.bytes += e.size
	}
	b.events = append(b.events, all...)
}

// waitRoom returns when less than the limit is undelivered, or done is closed. One goroutine at a time may wait.
func (b *inbox) waitRoom(done <-chan struct{}) {
	for {
		b.mu.Lock()
		full := b.bytes >= b.limit
		b.mu.Unlock()
		if !full {
			return
		}
		select {
		case <-b.room:
		case <-done:
			return
		}
	}
}

// deliver calls the sink until ctx is done.
func (b *inbox) deliver(ctx context.Context, node mtm.NodeID, sink Sink) {
	for {
		select {
		case <-b.filled:
		case <-ctx.Done():
			return
		}
		batch := b.claim(false)
		for _, e := range batch {
			if ctx.Err() != nil {
				return
			}
			switch {
			case e.up:
				sink.PeerUp(node, e.incarnation)
			case e.down:
				sink.PeerDown(node)
			default:
				sink.Received(e.message)
			}
			b.taken(e.size)
		}
		b.release(batch)
	}
}

// deliverMessages calls the sink in the caller's goroutine. If the sink is being called already, or a change of the link waits, it
// leaves all to deliver.
func (b *inbox) deliverMessages(sink Sink) {
	batch := b.claim(true)
	for _, e := range batch {
		sink.Received(e.message)
		b.taken(e.size)
	}
	b.release(batch)
}

// claim takes all events, and with them the right to call the sink until release. It gives none while another goroutine has that right.
func (b *inbox) claim(onlyMessages bool) []event {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.claimed || len(b.events) == 0 {
		return nil
	}
	if onlyMessages && slices.ContainsFunc(b.events, func(e event) bool { return e.up || e.down }) {
		return nil // put has woken deliver
	}
	batch := b.events
	b.events, b.spare, b.claimed = b.spare, nil, true
	return batch
}

// release ends a claim, and has deliver take what came meanwhile.
func (b *inbox) release(batch []event) {
	if len(batch) == 0 {
		return
	}
	clear(batch) // lets the payloads go
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spare, b.claimed = batch[:0], false
	if len(b.events) > 0 {
		signal(b.filled)
	}
}

func (b *inbox) taken(size int) {
	b.mu.Lock()
	was := b.bytes
	b.bytes -= size
	freed := was >= b.limit && b.bytes < b.limit
	b.mu.Unlock()
	if freed {
		signal(b.room)
	}
}

// signal wakes the one who waits on c, now or when he next looks.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
