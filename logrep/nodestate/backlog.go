package nodestate

import (
	"sync"
	"sync/atomic"
	"time"

	"mtm/logrep/internal/await"
)

// Backlog records whether this node's walsender lags, so that a large apply or a client's large transaction can slow down for it. The walsender
// reads all WAL in order, more slowly than a bulk load writes it, and every local commit waits until it has caught up. Capture measures the lag. The
// zero value reports no lag.
type Backlog struct {
	behind atomic.Bool
	once   sync.Once
	wanted chan struct{}
}

// Wanted returns a channel that is signaled when a large transaction needs the walsender's lag measured, to decide whether to pause for it.
func (b *Backlog) Wanted() chan struct{} {
	b.once.Do(func() { b.wanted = make(chan struct{}, 1) })
	return b.wanted
}

// SetBehind records whether the walsender has much WAL left to read. While it has, large transactions are throttled, since commits wait for it.
func (b *Backlog) SetBehind(behind bool) { b.behind.Store(behind) }

// Behind reports whether the walsender had much WAL left to read at the last measurement.
func (b *Backlog) Behind() bool { return b.behind.Load() }

const (
	paceAfter = 1 << 20  // paceAfter is how many bytes a transaction may write before it is throttled for a lagging walsender.
	paceEvery = 64 << 10 // paceEvery is the number of bytes between two checks of the walsender's lag.
	// paceRatio caps a large transaction's pause, which lets a lagging walsender catch up, at this multiple of its work time since the last one.
	paceRatio = 2
	// A large transaction's pause, which lets a lagging walsender catch up, is capped in proportion to its work time. paceLeast is the lowest cap,
	// because writing rows that only go into a socket's buffer seems to take no time.
	paceLeast = 20 * time.Millisecond
	// paceLimit is the longest that a large transaction pauses, for each paceEvery bytes that it writes, to let the walsender of mtm's logical slot
	// catch up. Every local commit waits until that walsender has read all earlier WAL.
	paceLimit = 200 * time.Millisecond
	paceMost  = time.Second
	pacePoll  = 5 * time.Millisecond
)

// Pacer throttles one large transaction while the walsender lags. The zero value is ready to use.
type Pacer struct {
	Hurried func() bool // Hurried, if not nil, ends a large transaction's pause for a lagging walsender by returning true, as when it is cancelled.

	bytes int
	since time.Time // since is when the transaction last checked the walsender's lag. The time worked since then caps its next pause.
}

// Step counts n more bytes of rows that a large transaction writes, and periodically sleeps while the walsender of mtm's logical slot lags,
// because every local commit waits for that walsender. Each pause is bounded, so the transaction completes even if the walsender waits for one of
// its locks, or never catches up.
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

// allowance returns how long a large transaction may pause for the lagging walsender. The transaction has run for worked since it last checked the
// lag, and has just written n bytes.
func allowance(worked time.Duration, n int) time.Duration {
	return min(max(paceRatio*worked, paceLeast), paceLimit*time.Duration(max(n/paceEvery, 1)), paceMost)
}

// Pacer gives a function that a large transaction calls with the bytes that it has written since. That waits, for a bounded time, while
// logical decoding is behind. c may be nil.
func (c *Catalog) Pacer(hurried func() bool) func(bytes int) {
	pacer := Pacer{Hurried: hurried}
	return func(bytes int) {
		if c != nil {
			pacer.Step(&c.Backlog, bytes)
		}
	}
}
