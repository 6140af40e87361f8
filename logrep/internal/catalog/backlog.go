package catalog

import (
	"sync"
	"sync/atomic"
	"time"

	"mtm/logrep/internal/await"
)

// Backlog lets a large apply, or a large transaction of a client, wait for this node's walsender. That reads all WAL in order, more slowly than a bulk load writes it, and every
// commit of a local client waits for what it has left. Capture measures; the zero value is not behind.
type Backlog struct {
	behind atomic.Bool
	once   sync.Once
	wanted chan struct{}
}

// Wanted gets a value whenever a large apply needs to know whether the walsender is behind.
func (b *Backlog) Wanted() chan struct{} {
	b.once.Do(func() { b.wanted = make(chan struct{}, 1) })
	return b.wanted
}

// SetBehind says whether the walsender has much WAL left to read.
func (b *Backlog) SetBehind(behind bool) { b.behind.Store(behind) }

// Behind is what SetBehind said last.
func (b *Backlog) Behind() bool { return b.behind.Load() }

const (
	paceAfter = 1 << 20                // bytes of payload that are never paced
	paceEvery = 64 << 10               // bytes between two looks at the backlog
	paceRatio = 2                      // of a wait to the work before it
	paceLeast = 20 * time.Millisecond  // that may be waited: rows that only go into a socket's buffer seem to be no work
	paceLimit = 200 * time.Millisecond // for each paceEvery
	paceMost  = time.Second
	pacePoll  = 5 * time.Millisecond
)

// Pacer paces one apply. The zero value is at its start.
type Pacer struct {
	Hurried func() bool // ends a wait; may be nil

	bytes int
	since time.Time // of the last look
}

// Step counts n bytes of payload, and now and then waits while the walsender is behind. Each wait is bounded,
// so an apply ends even if the walsender waits for one of its locks, or never catches up.
func (p *Pacer) Step(b *Backlog, n int) {
	if p.bytes += n; p.bytes < paceAfter {
		return
	}
	p.bytes = paceAfter - paceEvery
	await.Signal(b.Wanted())
	if !p.since.IsZero() {
		for left := allowance(time.Since(p.since), n); left > 0 && b.Behind() && (p.Hurried == nil || !p.Hurried()); left -= pacePoll {
			time.Sleep(min(left, pacePoll))
		}
	}
	p.since = time.Now()
}

// allowance is how long an apply may wait after it has worked so long, and its last step had n bytes.
func allowance(worked time.Duration, n int) time.Duration {
	return min(max(paceRatio*worked, paceLeast), paceLimit*time.Duration(max(n/paceEvery, 1)), paceMost)
}
