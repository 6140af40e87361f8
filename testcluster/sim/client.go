package main

import (
	"slices"

	"mtm/coordinator"
	"mtm/internal/mtm"
)

// client runs one transaction after the other, each on a node of its choice.
type client struct {
	w      *world
	id     int
	left   int
	n      *node
	life   uint64 // of n's mtmd
	x      *xact
	gid    mtm.GID
	waits  bool // for a Reply
	empty  bool // wrote only what is not replicated
	local  bool // mtm.wait_peer_commits = off
	open   bool // PostgreSQL cannot prepare it
	user   bool // it is prepared for its user, who ends it later
	orders bool // it ends what a user prepared
	age    uint64
	lock   *lockSession // that it holds or waits for
	serial
}

// serial tells one transaction of a client from the next, for what is scheduled.
type serial struct{ turn int }

func newClient(w *world, id int) {
	c := &client{w: w, id: id, left: w.plan.txns}
	w.clients = append(w.clients, c)
	w.after(w.steady.warm+w.between(0, 50*ms), c.begin)
}

func (c *client) idle() bool { return c.left == 0 && c.n == nil }

// workLeft counts the transactions that the clients have yet to begin.
func (w *world) workLeft() (left int) {
	for _, c := range w.clients {
		left += c.left
	}
	return left
}

// begin starts a transaction on a node that is there, or tries again later.
func (c *client) begin() {
	w := c.w
	if c.left == 0 {
		return
	}
	n := w.pickNode(c)
	if c.lock != nil {
		n = c.lock.n
	} else if waited := w.turns.nodeOf(c); waited != nil {
		n = waited
	}
	if !n.alive || !n.pg.up || !n.readable() {
		w.turns.end(c, false)
		w.after(w.between(5*ms, 60*ms)+w.locks.pause(c), c.begin)
		return
	}
	if !n.letsIn() {
		w.after(w.between(1*ms, 20*ms), c.begin)
		return
	}
	if !w.locks.begin(c, n) || !w.turns.begin(c, n) {
		return
	}
	c.left--
	c.turn++
	c.n, c.life, c.gid, c.waits = n, n.life, mtm.GID{}, false
	c.empty, c.local = w.chance(w.plan.empty), w.chance(w.waitLoc)
	c.open = w.chance(w.plan.streamed)
	c.user = !c.empty && !c.open && c.lock == nil && w.chance(w.user)
	c.age = w.now + w.between(0, 20*ms)
	n.sessions = append(n.sessions, c)
	c.x = n.pg.begin(true)
	c.x.stmts = c.statements()
	c.x.finished = c.commit
	if w.slotEvery() != 0 && w.mode != modeSteady && w.chance(0.2) {
		c.x.finished = func() { c.audit(c.commit) }
	}
	c.x.finished = w.turns.linger(c, c.x.finished)
	c.x.ended = c.ended
	c.x.next(0)
}

func (c *client) statements() []stmt {
	w := c.w
	if w.mode == modeSteady {
		return []stmt{{op: opUpdate, key: 2 * c.id, val: 1}}
	}
	key := w.keysOfOneDatabase()
	if c.empty {
		return []stmt{{op: opRead, key: key()}}
	}
	if w.shortcuts.crowd && w.chance(0.6) {
		return []stmt{{op: opUpdate, key: key() &^ 1, val: 1}} // even rows exist at first
	}
	var list []stmt
	for range 1 + w.rng.IntN(2) {
		switch w.rng.IntN(7) {
		case 0:
			list = append(list, stmt{op: opRead, key: key()})
		case 1:
			list = append(list, stmt{op: opInsert, key: key(), val: int64(w.rng.IntN(1000))})
		case 2:
			list = append(list, stmt{op: opDelete, key: key()})
		case 3, 4:
			list = append(list, stmt{op: opUpdate, key: key(), val: 1 + int64(w.rng.IntN(9))})
		default: // a transfer
			d := 1 + int64(w.rng.IntN(9))
			list = append(list, stmt{op: opUpdate, key: key(), val: -d}, stmt{op: opUpdate, key: key(), val: d})
		}
	}
	return list
}

// commit asks for a permit, if there is something to replicate.
func (c *client) commit() {
	if len(c.x.images) == 0 && !c.empty {
		c.n.pg.drop(c.x)
		c.over()
		return
	}
	turn, patience := c.turn, c.w.between(300*ms, 1*second)
	if c.w.mode == modeSteady {
		patience = carryFor * ms
	}
	c.w.after(patience, func() {
		if c.turn == turn && c.n != nil && c.gid.IsZero() {
			c.n.gate.withdraw(c)
			c.n.pg.kill(c.x, mtm.NotOnline("isolated", ""))
		}
	})
	c.n.gate.request(c)
}

// permitted: the gate has given a number; PREPARE leaves at once.
func (c *client) permitted(gid mtm.GID) {
	w := c.w
	c.gid, c.x.gid = gid, gid
	if c.orders {
		c.permittedOrder(gid)
		return
	}
	if c.user {
		c.permittedUser(gid)
		return
	}
	w.check.begin(gid, c.x.images, c.local)
	w.turns.permitted(c)
	if c.lock != nil {
		c.lock.gids = append(c.lock.gids, gid)
	}
	w.tracef("n%d client %d asks to commit as %s %v", c.n.id, c.id, gid, c.x.images)
	c.n.push(coordinator.Permitted{GID: gid, Age: c.age})
	var fails *mtm.Error
	if w.chance(0.02) {
		fails = &mtm.Error{Code: "23503", Msg: "deferred constraint"}
	}
	if c.open {
		c.n.pg.holdOpen(c, fails)
		return
	}
	if !w.calm && w.mode != modeSteady && w.chance(0.02) {
		w.after(w.between(0, 3*ms), func() { c.disconnect(gid) })
	}
	c.n.pg.prepare(c.x, fails)
}

// disconnect: the gateway loses its connection to PostgreSQL while PREPARE runs; PREPARE goes on.
func (c *client) disconnect(gid mtm.GID) {
	if c.gid != gid || c.x.state != xactPreparing || c.x.pg.n.life != c.life || !c.x.pg.n.alive {
		return
	}
	c.w.tracef("n%d client %d is disconnected while PREPARE runs", c.n.id, c.id)
	c.ended(end{err: errShutdown, unknown: true})
	c.x.ended = func(end) {}
}

// ended: the backend has answered PREPARE, or ended the transaction before.
func (c *client) ended(e end) {
	if c.gid.IsZero() {
		c.w.undisturbed(c.gid, e.err)
		c.n.gate.withdraw(c)
		c.over()
		return
	}
	w, n, gid := c.w, c.n, c.gid
	c.waits = e.err == nil
	n.w.after(w.between(10, 3*ms), func() {
		if !n.alive || n.life != c.life || c.gid != gid {
			return
		}
		n.push(coordinator.Prepared{GID: gid, Err: e.err, Unknown: e.unknown, Open: c.open})
		n.gate.prepared()
		if e.err == nil {
			return
		}
		if !e.unknown {
			w.check.failed(n, gid, e.err)
		}
		c.over()
	})
	if e.err == nil && w.chance(w.cancel) {
		n.post(w.between(0, 20*ms), c.life, coordinator.Cancelled{GID: gid})
	}
}

func (c *client) replied(err *mtm.Error) {
	if err == nil {
		c.w.check.acknowledged(c.n, c.gid)
		c.w.turns.end(c, !c.user && !c.orders)
	} else {
		c.w.check.failed(c.n, c.gid, err)
	}
	c.over()
}

// lost: the connection broke, since mtmd is gone.
func (c *client) lost() {
	c.n = nil
	c.again()
}

func (c *client) over() {
	if i := slices.Index(c.n.sessions, c); i >= 0 {
		c.n.sessions = slices.Delete(c.n.sessions, i, i+1)
	}
	c.n = nil
	c.again()
}

func (c *client) again() {
	c.w.turns.end(c, false)
	c.waits, c.gid = false, mtm.GID{}
	c.turn++
	if c.orders {
		c.w.clients = slices.DeleteFunc(c.w.clients, func(other *client) bool { return other == c })
		return
	}
	c.w.after(c.w.thinkTime()+c.w.locks.pause(c), c.begin)
}
