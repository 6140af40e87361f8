package main

import (
	"strconv"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// This file lets transactions that stay open exchange the turn for a key. Each transaction stands for one row, whatever it writes. One that runs
// alone in the turn, and is not told that it is blind, has that row to itself among the nodes, and sees the commits of those that had it before.

// turnRow is the row of a turnUse.
type turnRow struct {
	key    mtm.LockKey
	ticket mtm.LockTicket // of its request for the key, or 0
	keyed  bool
	sure   bool // it has begun with the row to itself, and has lost no lock since
	lapsed bool
}

func (l *turnWorkload) pickRow() turnRow {
	table := mtm.TableName{Schema: "public", Name: "t" + strconv.Itoa(l.w.rng.IntN(2))}
	return turnRow{key: mtm.LockKey{Table: table, Row: mtm.RowID(1 + l.w.rng.IntN(2))}}
}

// Need implements turns.Needer.
func (u *turnUse) Need() turns.Need {
	return turns.Need{Reaches: func(table string) bool { return table == u.key.Table.Name }}
}

// linger returns what c does after its last statement: commit, perhaps after a pause.
func (l *turnWorkload) linger(c *client, commit func()) func() {
	u := l.uses[c]
	if u == nil || !l.w.chance(0.1) {
		return commit
	}
	turn := c.turn
	return func() {
		u.on.Rests(l.now(), u.PID)
		l.w.after(l.w.between(20*ms, 600*ms), func() {
			if c.turn == turn && c.n != nil && c.x.state == xactActive {
				commit()
			}
		})
	}
}

func (l *turnWorkload) hasKey(c *client) bool { return l.uses[c] != nil && l.uses[c].keyed }

// askKey requests the key of u's row.
func (l *turnWorkload) askKey(u *turnUse, try bool) {
	l.last++
	u.ticket = l.last
	u.on.n.push(coordinator.AcquireLock{Request: locks.Request{Ticket: u.ticket, PID: u.PID, Key: u.key, Mode: mtm.LockExclusive, Try: try}})
}

// awaitKey has u wait for its key before it runs, as a statement in a table with marks does. It gives up now and then.
func (l *turnWorkload) awaitKey(u *turnUse) {
	l.askKey(u, false)
	u.on.SetPaused(l.now(), u.PID, true)
	ticket := u.ticket
	l.w.after(2*second, func() {
		if l.uses[u.c] == u && u.ticket == ticket {
			l.end(u.c, false)
			u.c.begin()
		}
	})
}

// lapse answers turns.Ready.Lapse, sometimes later than the turn waits for.
func (l *turnWorkload) lapse(u *turnUse) {
	w := l.w
	u.lapsed = true
	l.count[turns.Lapsed]++
	w.after(w.between(1, pick[uint64](w.rng, 2*ms, 20*ms, 20*ms, 600*ms)), func() {
		switch {
		case l.uses[u.c] != u:
		case u.keyed || u.c.n == nil:
			l.mark(u, mtm.MarkRows)
		case u.ticket == 0:
			l.askKey(u, true)
		}
	})
}

func (l *turnWorkload) mark(u *turnUse, kind mtm.MarkKind) {
	marks := []mtm.LockKey{mtm.MarkKey(u.key.Table.Name, kind)}
	if u.keyed && l.w.chance(0.3) { // as if it had waited for a second row
		u.on.Keyed(l.now(), u.PID, turns.Keys{Marks: marks, Chained: true})
	}
	u.on.Keyed(l.now(), u.PID, turns.Keys{Marks: marks})
	l.carry(u.on)
}

// keyAnswered handles the lock manager's answer, if it is about a row.
func (l *turnWorkload) keyAnswered(a locks.Answer) {
	for _, c := range l.w.clients {
		u := l.uses[c]
		if u == nil || u.ticket != a.Ticket {
			continue
		}
		switch u.ticket, u.keyed = 0, a.Granted; {
		case c.n == nil:
			u.waits = false
			l.w.after(l.w.between(1, 5*ms), c.begin)
		case a.Granted:
			l.mark(u, mtm.MarkRows)
		default:
			l.mark(u, mtm.MarkUnkeyed)
		}
	}
}

// releaseKey follows the end of u.
func (l *turnWorkload) releaseKey(u *turnUse) {
	if u.keyed {
		u.on.n.push(coordinator.ReleaseLock{PID: u.PID, Key: u.key, Mode: mtm.LockExclusive, After: u.gid})
	} else if u.ticket != 0 {
		u.on.n.push(coordinator.WithdrawLock{Ticket: u.ticket})
	}
}

// relyOnRow checks a transaction that begins alone in the turn.
func (l *turnWorkload) relyOnRow(u *turnUse) {
	w, n := l.w, u.on.n
	u.sure = true
	had := func(o *turnUse) bool {
		return o.sure && o.lapsed && o.key == u.key && o.on.n != n && !o.on.n.lost
	}
	for _, c := range w.clients {
		if o := l.uses[c]; o != nil && had(o) && o.on.n.readable() {
			w.fail("%v has the row of %v, which has lapsed", u, o)
		}
	}
	for _, o := range l.ended {
		if r := w.check.txns[o.gid]; had(o) && o.keyed && r.committed != 0 && len(r.images) > 0 && !r.committed.Has(n.id) {
			w.fail("%v has the row of %v, and its node lacks %s", u, o, o.gid)
		}
	}
}

// changeMarks carries out turns.Ready.Marks.
func (l *turnWorkload) changeMarks(n *node, changes []turns.MarkChange) {
	for _, m := range changes {
		if m.Release {
			n.push(coordinator.ReleaseLock{PID: m.PID, Key: m.Key, Mode: mtm.MarkMode, After: m.After})
			continue
		}
		l.last++
		n.push(coordinator.AcquireLock{Request: locks.Request{Ticket: l.last, PID: m.PID, Key: m.Key, Mode: mtm.MarkMode}})
	}
}

func (l *turnWorkload) marked(n *node, marks []mtm.Mark) {
	on := l.of(n)
	on.Marked(l.now(), marks)
	l.carry(on)
}
