package catalog

import (
	"context"
	"sync"
	"time"
)

// expectations covers users' code that comes to a table without a replicated transaction, whose locks would keep appliers away.
type expectations struct {
	mu       sync.Mutex
	open     int            // calls of ExpectCode that are not done
	epoch    uint64         // calls of ExpectCode so far
	applying map[uint64]int // transactions that are being applied, by the epoch in which they began
}

// expectPoll is how often ExpectCode looks for older transactions.
const expectPoll = 10 * time.Millisecond

// Applying records a transaction that may use what is known of tables now, until done is called.
func (c *Catalog) Applying() (done func()) {
	x := &c.expected
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.applying == nil {
		x.applying = map[uint64]int{}
	}
	epoch := x.epoch
	x.applying[epoch]++
	return func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		if x.applying[epoch]--; x.applying[epoch] == 0 {
			delete(x.applying, epoch)
		}
	}
}

// ExpectsCode reports whether TableFacts.Code must be true of a table whose facts are read from now on.
func (c *Catalog) ExpectsCode() bool {
	c.expected.mu.Lock()
	defer c.expected.mu.Unlock()
	return c.expected.open > 0
}

// ExpectCode makes ExpectsCode true until done is called, and waits until no transaction uses facts from before.
func (c *Catalog) ExpectCode(ctx context.Context) (done func(), err error) {
	x := &c.expected
	count := func(n int) uint64 {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.open += n
		x.epoch++
		c.Changed()
		return x.epoch
	}
	for epoch := count(1); x.appliesBefore(epoch); {
		select {
		case <-ctx.Done():
			count(-1)
			return nil, ctx.Err()
		case <-time.After(expectPoll):
		}
	}
	return func() { count(-1) }, nil
}

func (x *expectations) appliesBefore(epoch uint64) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	for began := range x.applying {
		if began < epoch {
			return true
		}
	}
	return false
}
