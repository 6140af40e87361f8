package main

import (
	"fmt"
	"slices"

	"mtm/coordinator"
	"mtm/coordinator/locks"
	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// Faults of turns.
const (
	plantTurnEarly   = "turn-handed-over-early"   // a node gives the turn up while its transactions use it
	plantTurnUnseen  = "turn-forgets-commits"     // … or before its commits are visible on the others
	plantTurnKeyless = "turn-lapses-without-keys" // … or before a transaction that stays open has its keys
)

var turnPlants = []string{plantTurnEarly, plantTurnUnseen, plantTurnKeyless}

// firstTurnPID is above the processes of lockWorkload, which releases all locks of one at once.
const firstTurnPID = 1000

// firstTurnTicket is above the tickets of lockWorkload.
const firstTurnTicket mtm.LockTicket = 1 << 32

// turnWorkload has most transactions wait for their node's turn, and asserts what turns promise. A transaction that has the turn alone overlaps
// with no admitted one of another node, and sees the commits of those before it. Every wait is bounded, and the turn moves on once the faults have
// ended. All other assertions hold with or without turns.
type turnWorkload struct {
	w     *world
	on    bool
	apart bool // the nodes are told that their rows never meet, so that they share the turn
	nodes map[*node]*turnNode
	uses  map[*client]*turnUse
	ended []*turnUse // those that were admitted until their commit was acknowledged
	last  mtm.LockTicket
	moved uint64 // when a node last got the turn
	deaf  uint64 // if not 0, no holder hears a recall from the first one until this time, or until the faults end
	count map[turns.Standing]int
}

// turnNode drives the machine of one incarnation of a node.
type turnNode struct {
	*turns.Machine
	n      *node
	ticket mtm.LockTicket
	due    turns.Time // of the next Tick, or 0
}

// turnUse is one transaction's request.
type turnUse struct {
	turns.Request
	c        *client
	on       *turnNode
	asked    uint64
	calm     bool           // the cluster was whole when it asked
	standing turns.Standing // when it ended
	gid      mtm.GID
	waits    bool // for an answer of the turn or the lock manager
	turnRow
}

func (u *turnUse) String() string { return fmt.Sprintf("client %d on n%d", u.c.id, u.on.n.id) }

func (l *turnWorkload) init(w *world) {
	l.w, l.apart = w, w.seed%4 == 0
	l.nodes, l.uses, l.count, l.last = map[*node]*turnNode{}, map[*client]*turnUse{}, map[turns.Standing]int{}, firstTurnTicket
}

func (l *turnWorkload) now() turns.Time { return turns.Time(l.w.now + 1) }

func (l *turnWorkload) of(n *node) *turnNode {
	if l.nodes[n] == nil {
		l.nodes[n] = &turnNode{n: n, Machine: turns.New(n.id, turns.Plant{
			HandsOverEarly: l.w.plant == plantTurnEarly, ForgetsCommits: l.w.plant == plantTurnUnseen, LapsesWithoutKeys: l.w.plant == plantTurnKeyless,
		})}
		l.nodes[n].SetAvailable(l.now(), true)
	}
	return l.nodes[n]
}

// nodeOf returns the node on which c has asked for the turn, or nil.
func (l *turnWorkload) nodeOf(c *client) *node {
	if u := l.uses[c]; u != nil {
		return u.on.n
	}
	return nil
}

// begin is asked before a client's transaction on n. false: the client waits, and its begin is called again.
func (l *turnWorkload) begin(c *client, n *node) bool {
	w, u := l.w, l.uses[c]
	if u == nil {
		if !l.on || w.chance(0.1) {
			return true
		}
		u = &turnUse{c: c, on: l.of(n), turnRow: l.pickRow(), Request: turns.Request{PID: firstTurnPID + uint32(c.id), Strict: !l.apart && w.chance(0.05)}}
		l.uses[c] = u
	}
	u.asked, u.calm = w.now, l.whole()
	v := u.on.Enter(l.now(), u.Request, u)
	needsKey := v.Standing != turns.Waiting && v.Marked != 0 && !u.keyed
	if needsKey {
		l.count[turns.None]++
		l.awaitKey(u)
	}
	waits := needsKey || v.Standing == turns.Waiting
	u.waits = waits
	if l.carry(u.on); waits {
		return false
	}
	if l.count[v.Standing]++; v.Standing.Writes() {
		l.rely(u, v.Standing)
	}
	if v.Standing == turns.Alone && !v.Blind {
		l.relyOnRow(u)
	}
	return true
}

// whole reports whether the faults have ended, and all nodes serve.
func (l *turnWorkload) whole() bool {
	for _, id := range l.w.all.IDs() {
		if !l.w.calm || !l.w.node(id).readable() {
			return false
		}
	}
	return true
}

// rely checks a transaction that begins, on a node that serves, with the given standing.
func (l *turnWorkload) rely(u *turnUse, standing turns.Standing) {
	w, n := l.w, u.on.n
	excludes := func(o *turnUse, its turns.Standing) bool {
		return o.on.n != n && !o.on.n.lost && (its == turns.Alone || its == turns.Shared && standing == turns.Alone)
	}
	for _, c := range w.clients {
		if o := l.uses[c]; o != nil && excludes(o, o.on.Standing(o.PID)) && o.on.n.readable() {
			w.fail("%v has the turn beside %v", u, o)
		}
	}
	for _, o := range l.ended {
		if r := w.check.txns[o.gid]; excludes(o, o.standing) && r.committed != 0 && len(r.images) > 0 && !r.committed.Has(n.id) {
			w.fail("%v has the turn, and its node lacks %s of the former holder, %v", u, o.gid, o)
		}
	}
}

// permitted tells all nodes which rows c writes.
func (l *turnWorkload) permitted(c *client) {
	if !l.on {
		return
	}
	if u := l.uses[c]; u != nil {
		u.on.Commits(l.now(), u.PID)
	}
	count, rows := 1, []uint64{}
	for _, image := range c.x.images {
		rows = append(rows, uint64(image.key))
	}
	if l.apart {
		count, rows = 16, []uint64{l.w.rng.Uint64()}
	}
	for _, n := range l.w.nodes {
		if on := l.nodes[n]; on != nil {
			on.Saw(l.now(), c.n.id, count, rows)
			l.carry(on)
		}
	}
}

// end follows c's transaction, or its giving up. acknowledged is true if it has committed.
func (l *turnWorkload) end(c *client, acknowledged bool) {
	u := l.uses[c]
	if u == nil {
		return
	}
	delete(l.uses, c)
	u.standing = u.on.Standing(u.PID)
	if acknowledged {
		u.gid, l.ended = c.gid, append(l.ended, u)
	}
	l.releaseKey(u)
	u.on.Leave(l.now(), u.PID, u.gid)
	l.carry(u.on)
}

// blocked tells that c begins or ends a wait for a cluster-wide lock.
func (l *turnWorkload) blocked(c *client, waits bool) {
	if u := l.uses[c]; u != nil {
		u.on.SetPaused(l.now(), u.PID, waits)
	}
}

// carry carries out the machine's output.
func (l *turnWorkload) carry(on *turnNode) {
	on.n.holds(on.Check())
	r, n, key := on.Ready(), on.n, turns.Key(mtm.HomeDatabase)
	if l.changeMarks(n, r.Marks); r.Withdraw {
		n.push(coordinator.WithdrawLock{Ticket: on.ticket})
	}
	if r.Release != 0 {
		n.push(coordinator.ReleaseLock{PID: turns.Owner, Key: key, Mode: r.Release, After: r.After})
	}
	if r.Withdraw || r.Release != 0 {
		on.ticket = 0
	}
	if r.Ask != 0 {
		l.last++
		on.ticket = l.last
		n.push(coordinator.AcquireLock{Request: locks.Request{Ticket: on.ticket, PID: turns.Owner, Key: key, Mode: r.Ask}})
	}
	for _, a := range r.Answers {
		l.wake(on, a)
	}
	for _, c := range l.w.clients {
		if u := l.uses[c]; u != nil && u.on == on && slices.Contains(r.Lapse, u.PID) {
			l.lapse(u)
		}
	}
	if due := on.Due(l.now()); due != 0 && (on.due == 0 || due < on.due) {
		on.due = due
		l.w.after(uint64(due-l.now()), func() {
			if l.nodes[n] == on && on.due == due {
				on.due = 0
				on.Tick(l.now())
				l.carry(on)
			}
		})
	}
}

func (l *turnWorkload) wake(on *turnNode, a turns.Answer) {
	for _, c := range l.w.clients {
		u := l.uses[c]
		if u == nil || u.on != on || u.PID != a.PID {
			continue
		}
		switch waited := turns.Time(l.w.now - u.asked); {
		case waited > turns.MaxWait+turns.TickEvery && !u.Strict:
			l.w.fail("%v has waited for the turn for %d ms", u, waited/turns.Millisecond)
		case a.Standing == turns.Overdue && waited >= turns.WaitLimit && l.moved < u.asked && u.calm && l.whole() && !l.anyStrict():
			l.w.fail("%v has waited for a turn that did not move, although all nodes serve", u)
		}
		u.waits = false
		l.w.after(1, c.begin)
	}
}

func (l *turnWorkload) anyStrict() bool {
	for _, u := range l.uses {
		if u.Strict {
			return true
		}
	}
	return false
}

func (l *turnWorkload) answered(n *node, a locks.Answer) {
	on := l.of(n)
	switch {
	case a.Ticket != on.ticket:
		l.keyAnswered(a)
	case a.Err != nil:
		on.Refused(l.now())
	case a.Granted:
		l.moved = l.w.now
		on.Granted(l.now())
	case !l.losesRecall():
		on.Recalled(l.now())
	}
	l.carry(on)
}

// losesRecall keeps the turn from moving in some runs, until waits for it are overdue.
func (l *turnWorkload) losesRecall() bool {
	if l.deaf == 0 && l.w.seed%3 == 2 {
		l.deaf = l.w.now + uint64(turns.WaitLimit+turns.MarkLimit)
	}
	return l.w.now < l.deaf && !l.w.calm
}

func (l *turnWorkload) lost(n *node, pids []uint32) {
	for _, u := range l.uses {
		if u.on.n == n && (slices.Contains(pids, u.PID) || slices.Contains(pids, turns.Owner)) {
			u.keyed, u.sure = false, false
		}
	}
	if slices.Contains(pids, turns.Owner) {
		on := l.of(n)
		on.Lost(l.now())
		l.carry(on)
	}
}

// crashed forgets n's machine. Its clients that were waiting go elsewhere.
func (l *turnWorkload) crashed(n *node) {
	for _, c := range l.w.clients {
		if u := l.uses[c]; u != nil && u.on.n == n {
			if delete(l.uses, c); u.waits {
				l.w.after(l.w.between(1*ms, 50*ms), c.begin)
			}
		}
	}
	delete(l.nodes, n)
}
