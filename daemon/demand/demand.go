// Package demand runs parts of the daemon only while they are used, and for some time afterwards, so that an idle database costs nothing.
package demand

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// Linger is how long the parts of a database outlast their last use, so that a commit once a minute finds them running.
	Linger = 2 * time.Minute
	// Brief is how long a part lingers after a loan, and how long it counts as recently used.
	Brief = 5 * time.Second

	// lingerStretch is how many times Limits.Linger a part may linger, if it has had such long pauses between its uses.
	lingerStretch = 30
	// spared is how many recently used parts Shed leaves.
	spared = 4
)

// Limits are those of a Pool.
type Limits struct {
	Seats  int           // parts that run at once; 0: any number
	Linger time.Duration // for how long one runs unused: this, or twice its pause if that is longer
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

	// The rest belongs to Pool.mu.
	last  *life
	users int           // without loans
	used  time.Time     // when the last of them left
	pause time.Duration // the longest time without them, since the last life began or just before
}

// Start begins a life of a Part, and must not block. The result is called when the previous life has ended, and works until its context ends.
// No two lives in a pool have the same seat, which is a small number from 1 on.
type Start func(seat int) (run func(context.Context))

// life is one run of a Part. Its fields belong to Pool.mu.
type life struct {
	part     *Part
	seat     int
	users    int
	began    time.Time
	until    time.Time // it lingers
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
func (part *Part) Use(ctx context.Context) (release func(), err error) { return part.use(ctx, false) }

// Borrow is Use for work that says nothing about when the part is needed next. The part lingers only briefly for it.
func (part *Part) Borrow(ctx context.Context) (release func(), err error) { return part.use(ctx, true) }

func (part *Part) use(ctx context.Context, loan bool) (release func(), err error) {
	p := part.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	before := part.last
	l := part.enter(len(p.waiting) == 0)
	if l == nil {
		if l, err = part.await(ctx); err != nil {
			return nil, err
		}
	}
	if !loan {
		if l != before {
			part.pause = 0
		}
		if part.users++; part.users == 1 && !part.used.IsZero() {
			part.pause = max(part.pause, time.Since(part.used))
		}
	}
	return sync.OnceFunc(func() { p.leave(l, loan) }), nil
}

// await is enter for a part that has to wait for a seat. The caller holds Pool.mu.
func (part *Part) await(ctx context.Context) (*life, error) {
	p := part.pool
	p.waiting = append(p.waiting, part)
	defer func() {
		i := slices.Index(p.waiting, part)
		p.waiting = slices.Delete(p.waiting, i, i+1)
		p.tell()
	}()
	for ctx.Err() == nil {
		if l := part.enter(p.waiting[0] == part); l != nil {
			return l, nil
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
	l := &life{part: part, seat: 1, began: time.Now(), cancel: cancel, done: make(chan struct{})}
	for slices.ContainsFunc(p.lives, func(other *life) bool { return other.seat == l.seat }) {
		l.seat++
	}
	l.linger = time.AfterFunc(p.limits.Linger, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if l.users == 0 && !time.Now().Before(l.until) {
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

func (p *Pool) leave(l *life, loan bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, linger := time.Now(), min(Brief, p.limits.Linger)
	if part := l.part; !loan {
		part.users--
		part.used, linger = now, min(max(p.limits.Linger, 2*part.pause), lingerStretch*p.limits.Linger)
	}
	if until := now.Add(linger); until.After(l.until) {
		l.until = until
	}
	switch l.users--; {
	case l.users > 0 || l.stopping:
	case l.yields:
		l.stop()
	default:
		l.linger.Reset(l.until.Sub(now))
	}
}

// unused lists the lives without users, first those whose next use seems furthest away. A part is expected back after its pause, and the less
// the longer it is overdue. To stop the least recently used instead would make parts that take turns each lose its seat just before its turn.
func (p *Pool) unused() []*life {
	now := time.Now()
	distance := func(l *life) time.Duration { return (now.Sub(l.part.used) - l.part.pause).Abs() }
	lives := slices.DeleteFunc(slices.Clone(p.lives), func(l *life) bool { return l.users > 0 || l.stopping })
	slices.SortFunc(lives, func(a, b *life) int { return cmp.Compare(distance(b), distance(a)) })
	return lives
}

// StopUnused is Part.StopIfUnused for all parts.
func (p *Pool) StopUnused() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.unused() {
		l.stop()
	}
}

// Shed stops up to n unused parts, because what they hold is scarce, and returns how many. It leaves a few that were recently used: to start
// them again at each use would cost more than it frees.
func (p *Pool) Shed(n int) (stopped int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lives := p.unused()
	for i, l := range lives {
		if stopped < n && (i < len(lives)-spared || time.Since(l.part.used) > Brief) {
			l.stop()
			stopped++
		}
	}
	return stopped
}

// makeRoom has a seat become free, unless one is or will be.
func (p *Pool) makeRoom() {
	if len(p.lives) < p.limits.Seats || slices.ContainsFunc(p.lives, func(l *life) bool { return l.stopping }) {
		return
	}
	if lives := p.unused(); len(lives) > 0 {
		lives[0].stop()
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
