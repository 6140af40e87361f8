// Package demand runs parts of the daemon only while they are used, so that an idle database costs nothing.
package demand

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Limits are those of a Pool.
type Limits struct {
	Seats  int           // parts that run at once; 0: any number
	Spare  int           // of those, how many may run unused
	Linger time.Duration // and for how long
	Tenure time.Duration // after which a part that is always used gives its seat to one that waits
}

// Pool has parts of one kind. It is safe for concurrent use.
type Pool struct {
	limits Limits
	ctx    context.Context
	end    context.CancelFunc
	work   sync.WaitGroup

	mu      sync.Mutex
	lives   []*life // oldest first, until they have returned
	waiting []*Part // for a seat, once for each user
	changed chan struct{}
}

// Part is something that is started at its first use, and stopped some time after its last.
type Part struct {
	pool  *Pool
	start Start
	last  *life // Pool.mu
}

// Start begins a life of a Part, and must not block. The result is called when the previous life has ended, and works until its context ends.
// No two lives in a pool have the same seat, which is a small number from 1 on.
type Start func(seat int) (run func(context.Context))

// life is one run of a Part. Its fields belong to Pool.mu.
type life struct {
	seat     int
	users    int
	began    time.Time
	used     time.Time // last
	yields   bool      // it takes no more users
	stopping bool
	cancel   context.CancelFunc
	linger   *time.Timer
	done     chan struct{}
}

// NewPool starts nothing.
func NewPool(limits Limits) *Pool {
	ctx, end := context.WithCancel(context.Background())
	return &Pool{limits: limits, ctx: ctx, end: end, changed: make(chan struct{})}
}

// Run stops all parts for good when ctx ends, and waits for them.
func (p *Pool) Run(ctx context.Context) error {
	<-ctx.Done()
	p.mu.Lock()
	p.end()
	p.tell()
	p.mu.Unlock()
	p.work.Wait()
	return ctx.Err()
}

// Add makes a part, which does not run yet.
func (p *Pool) Add(start Start) *Part { return &Part{pool: p, start: start} }

// Use keeps the part running until release is called. It waits only in a pool with Limits.Seats, and fails only there.
func (part *Part) Use(ctx context.Context) (release func(), err error) {
	p := part.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := part.enter(len(p.waiting) == 0); l != nil {
		return sync.OnceFunc(func() { p.leave(l) }), nil
	}
	p.waiting = append(p.waiting, part)
	defer func() {
		i := slices.Index(p.waiting, part)
		p.waiting = slices.Delete(p.waiting, i, i+1)
		p.tell()
	}()
	for ctx.Err() == nil {
		if l := part.enter(p.waiting[0] == part); l != nil {
			return sync.OnceFunc(func() { p.leave(l) }), nil
		}
		p.makeRoom()
		changed := p.changed
		p.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(max(p.limits.Tenure/4, time.Millisecond)):
		}
		p.mu.Lock()
	}
	return nil, context.Cause(ctx)
}

// Keep is Use in a pool without Limits.Seats.
func (part *Part) Keep() (release func()) {
	release, _ = part.Use(context.Background())
	return release
}

// Warm is a use that ends at once, and is left out if it would have to wait.
func (part *Part) Warm() {
	p := part.pool
	p.mu.Lock()
	l := part.enter(len(p.waiting) == 0)
	if p.mu.Unlock(); l != nil {
		p.leave(l)
	}
}

// StopIfUnused does not wait for Limits.Linger, nor for the end.
func (part *Part) StopIfUnused() {
	part.pool.mu.Lock()
	defer part.pool.mu.Unlock()
	if l := part.last; l != nil && l.users == 0 {
		l.stop()
	}
}

// enter adds a user; nil: it has to wait. first: a free seat is this part's.
func (part *Part) enter(first bool) *life {
	p, l := part.pool, part.last
	switch {
	case l != nil && !l.stopping && !l.yields:
	case l != nil && !l.stopping, p.limits.Seats > 0 && (!first || len(p.lives) >= p.limits.Seats):
		return nil
	default:
		l = part.begin()
	}
	l.users++
	return l
}

func (part *Part) begin() *life {
	p, before := part.pool, part.last
	ctx, cancel := context.WithCancel(p.ctx)
	l := &life{seat: 1, began: time.Now(), cancel: cancel, done: make(chan struct{})}
	for slices.ContainsFunc(p.lives, func(other *life) bool { return other.seat == l.seat }) {
		l.seat++
	}
	l.linger = time.AfterFunc(p.limits.Linger, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if l.users == 0 {
			l.stop()
		}
	})
	run := part.start(l.seat)
	if part.last = l; p.ctx.Err() != nil { // Run may have returned
		close(l.done)
		return l
	}
	p.lives = append(p.lives, l)
	p.work.Go(func() {
		if before != nil {
			<-before.done
		}
		run(ctx)
		p.mu.Lock()
		defer p.mu.Unlock()
		l.stop()
		p.lives = slices.DeleteFunc(p.lives, func(other *life) bool { return other == l })
		close(l.done)
		p.tell()
	})
	return l
}

func (l *life) stop() {
	l.stopping = true
	l.linger.Stop()
	l.cancel()
}

func (p *Pool) leave(l *life) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l.users--; l.users > 0 || l.stopping {
		return
	}
	l.used = time.Now()
	l.linger.Reset(p.limits.Linger)
	if l.yields {
		l.stop()
	} else if oldest, n := p.unused(); n > p.limits.Spare {
		oldest.stop()
	}
}

// unused counts the lives without users, and gives the one that has had none for longest.
func (p *Pool) unused() (oldest *life, n int) {
	for _, l := range p.lives {
		if l.users == 0 && !l.stopping {
			if n++; oldest == nil || l.used.Before(oldest.used) {
				oldest = l
			}
		}
	}
	return oldest, n
}

// makeRoom has a seat become free, unless one is or will be.
func (p *Pool) makeRoom() {
	if len(p.lives) < p.limits.Seats || slices.ContainsFunc(p.lives, func(l *life) bool { return l.stopping }) {
		return
	}
	if l, n := p.unused(); n > 0 {
		l.stop()
		return
	}
	yielding := 0
	for _, l := range p.lives {
		if l.yields {
			yielding++
		} else if yielding < len(p.waiting) && time.Since(l.began) > p.limits.Tenure {
			l.yields = true
			return
		}
	}
}

func (p *Pool) tell() {
	close(p.changed)
	p.changed = make(chan struct{})
}
