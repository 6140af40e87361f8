package session

import (
	"time"

	"mtm"
)

// A change of cluster membership waits for all commits that the node has permitted. A statement that got this permission in advance may be waiting
// for a lock that only the change would free. To break that deadlock, such a statement is cancelled after a while, and run again without the
// permission.

// errSlow is the cause with which a slow statement is cancelled. A client sees it only if the statement cannot be retried because part of the
// response was sent, which happens when the client is slow to read its rows.
var errSlow = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the statement blocked other transactions for too long",
	Detail: "The client did not read the result rows.", Hint: "The transaction might succeed if retried.",
}

// unreadLimit is for how many timer ticks a statement that already has permission to commit may wait for its client to read rows, before it is
// cancelled. The limit is generous, because such a statement has already done its work.
const unreadLimit = 50

// slowWatch cancels a statement that holds a commit permit for too long. It repeats the cancel request with backoff, because one that arrives
// before PostgreSQL starts the statement has no effect. Each cancellation wastes the work done, and may cost a process. The threshold therefore
// scales with the duration of commits, and the node sends only a few requests at a time; otherwise a slow machine would do nothing but cancel. The
// zero value is inactive.
type slowWatch struct {
	due          time.Time
	first, after time.Duration
	ticks, sent  int
}

func (w *slowWatch) start(now time.Time, p Pace) {
	after := p.slow(p.MinSlow)
	*w = slowWatch{due: now.Add(after), first: after, after: after}
}

func (w *slowWatch) tick(s *Session, now time.Time, unread bool) {
	if s.result.done || s.pg.Syncs() == 0 || s.end.cause != nil {
		*w = slowWatch{}
		return
	}
	unread = unread || !s.out.HoldMore()
	if w.ticks++; (!unread || w.ticks > unreadLimit) && s.cancel.inFlight == 0 && s.env.MayCancelSlow() {
		if s.cancel.slow, s.cancel.signals.Slow = true, true; s.conflict.cause == nil {
			s.conflict.cause = errSlow
		}
		s.cancel.send()
		w.sent++
		w.after = mtm.Backoff(w.first, time.Second, w.sent+1)
	}
	if w.due = now.Add(w.after); unread && w.ticks > 2*unreadLimit {
		closer{s}.cut(nil) // PostgreSQL heeds no cancel request while it waits to send
	}
}
