package session

import (
	"time"

	"mtm/internal/mtm"
)

// A change of cluster membership waits for all commits that the node has admitted. To save a round trip, an autocommit statement may be admitted
// before it runs, and be sent together with its PREPARE TRANSACTION. It may then wait for a lock that only the change would free, such as that of a
// failed node's transaction. To break that deadlock, such a statement is cancelled after a while, and repeated with a separate commit.

// errSlow is the cause with which a slow statement is cancelled. A client sees it only if the statement cannot be retried because part of the
// response was sent, which happens when the client is slow to read its rows.
var errSlow = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the statement blocked other transactions for too long",
	Detail: "The client did not read the result rows.", Hint: "The transaction might succeed if retried.",
}

// unreadLimit is how long a statement that was sent together with its PREPARE TRANSACTION may wait for its client to read rows, as a multiple of the
// usual threshold for a slow statement. It is then cancelled, since it blocks changes of cluster membership. The limit is generous, because such a
// statement has already done its work.
const unreadLimit = 50

// slowWatch cancels a slow statement whose commit was admitted in advance to save a round trip, since changes of cluster membership wait for admitted
// commits. The statement is then retried with a separate commit. The cancel request is repeated with backoff, because one that arrives before the
// statement starts has no effect. Each wastes work and may make PostgreSQL fork, so the threshold scales with the duration of commits, and the node
// sends only a few at a time. The zero value is inactive.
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
		closer{s}.cut(nil) // the client reads no rows, and PostgreSQL ignores cancel requests while it waits to send, so disconnect
	}
}
