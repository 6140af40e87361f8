package retry

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"time"
)

const (
	// Patience is for how long a task must have kept failing to count as stuck.
	Patience = 5 * time.Second
	// Lapse is how long after its last failure a task that is not Slow counts as done.
	Lapse = 10 * time.Second

	stuckTries = 3                // two failures may be a coincidence
	logEvery   = 30 * time.Second // for the same error of one task
)

// Board records the failures of a process's tasks. It is safe for concurrent use.
type Board struct {
	now func() time.Time

	mu    sync.Mutex
	tasks map[Task]*streak
}

// Stuck is a task that keeps failing.
type Stuck struct {
	Task
	Err   error // of the last attempt
	Since time.Time
}

// streak is the consecutive failures of a task.
type streak struct {
	err         error
	tries       int // since first
	first, last time.Time
	logged      time.Time
	level       slog.Level // at which it was logged
}

// NewBoard makes a Board that reads the time from now.
func NewBoard(now func() time.Time) *Board { return &Board{now: now, tasks: map[Task]*streak{}} }

// Logger returns a logger that writes to next, and whose tasks report to b. It must not be wrapped in another handler.
func (b *Board) Logger(next *slog.Logger) *slog.Logger { return slog.New(handler{next.Handler(), b}) }

// Stuck lists the tasks that keep failing, the oldest first.
func (b *Board) Stuck() (all []Stuck) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for t, s := range b.tasks {
		if !s.lapsed(t, b.now()) && s.tries >= stuckTries && s.last.Sub(s.first) >= Patience {
			all = append(all, Stuck{Task: t, Err: s.err, Since: s.first})
		}
	}
	slices.SortFunc(all, func(a, b Stuck) int { return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Failure, b.Failure)) })
	return all
}

// Excuse discounts all failures so far: they have a common cause that is reported by itself.
func (b *Board) Excuse() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.tasks {
		s.tries = 0
	}
}

func (s *streak) lapsed(t Task, now time.Time) bool { return !t.Slow && now.Sub(s.last) > Lapse }

// failed records a failure, and reports whether it is news for the log.
func (b *Board) failed(t Task, level slog.Level, err error) (news bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now, s := b.now(), b.tasks[t]
	if s == nil || s.lapsed(t, now) {
		s = &streak{}
		b.tasks[t] = s
	}
	if s.tries++; s.tries == 1 {
		s.first = now
	}
	if news = s.err == nil || s.err.Error() != err.Error() || level > s.level || now.Sub(s.logged) >= logEvery; news {
		s.logged, s.level = now, level
	}
	s.err, s.last = err, now
	return news
}

func (b *Board) succeeded(t Task) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.tasks, t)
}
