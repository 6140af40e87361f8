package session

import (
	"time"

	"mtm"
)

// A change of membership waits for all permits, and a statement that holds one may wait for a lock that the change would free. So such a
// statement is cancelled after a while, and run again without a permit.

// errSlow is for a client whose statement cannot be run again, because it has part of the answer: one that does not read its rows.
var errSlow = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the statement blocked other transactions for too long",
	Detail: "The client did not read the result rows.", Hint: "The transaction might succeed if retried.",
}

// unreadLimit is for how many ticks a client may read the rows of a statement that holds a permit. That statement has done its work.
const unreadLimit = 50

// slowWatch cancels again and again, ever more rarely: a cancel request that comes before PostgreSQL has begun the statement has no effect.
// Each costs the work that was done, and may cost a process. So what is too long follows the pace of commits, and only few are sent at a
// time, or a machine on which everything takes long would do nothing but cancel. The zero value does not watch.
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
