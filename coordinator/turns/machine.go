package turns

import (
	"maps"
	"slices"

	"mtm/internal/mtm"
)

// Ready is the output of a Machine, in the order in which it is due.
type Ready struct {
	Marks    []MarkChange
	Withdraw bool         // withdraw the node's last request from the lock manager, granted or not
	Release  mtm.LockMode // unless 0, release the key, which the node has in this mode, after the transaction After
	After    mtm.GID
	Ask      mtm.LockMode // unless 0, request the key in this mode. Answers to earlier requests must be ignored from now on
	Answers  []Answer
	Lapse    []uint32 // the processes whose transactions are to take the keys of their rows, and then tell Keyed
}

// Answer ends the wait of a transaction, which then calls Enter again. Standing is None unless it has waited for the turn itself.
type Answer struct {
	PID      uint32
	Standing Standing
}

// Plant holds bugs that the simulator can inject, to check that it finds them.
type Plant struct {
	HandsOverEarly    bool // the node gives the key up while transactions are admitted (breaks T1)
	ForgetsCommits    bool // the release does not wait for the node's commits (breaks T2)
	LapsesWithoutKeys bool // a transaction lapses before it has its keys and marks (breaks T5)
}

// Machine is one node's part in the turn of one database. It is not safe for concurrent use.
type Machine struct {
	node      mtm.NodeID
	plant     Plant
	available bool
	previous  bool
	refusedTo Time

	claim    claim
	txns     map[uint32]*txn
	queue    []*txn // those that wait, in order of arrival
	admitted int
	last     mtm.GID // the latest commit of a transaction that was admitted under the claim

	left Time // when the last admitted transaction ended

	marks   []seenMark
	resumed Time   // when a transaction of any node was last seen to leave a chain
	delayed []*txn // those that wait for marks, in order of arrival

	usual    average // how long transactions stay admitted, unless they lapse
	strictTo Time    // the node shares no turn until then
	sharing  sharing
	ready    Ready
}

// claim is the node's request for the key. Its zero value means that there is none.
type claim struct {
	mode     mtm.LockMode
	granted  bool
	asked    Time
	stalled  Time // the longest time without a commit, before the grant
	sliceEnd Time
	linger   Time // see lingerEnd
	recalled bool
}

type txn struct {
	Request
	standing Standing
	asked    Time
	since    Time // of its latest admission
	active   Time // when it last began or ended a statement, began its commit, or began to lapse
	marks    []mtm.LockKey

	delayedAt, delayedTo Time // since and until when its statement waits for marks
	waitedFor            Time // how long the earlier runs of that statement have

	used      bool // it has begun a statement
	lapsed    bool // ever since then
	paused    bool // it is not expected to go on soon
	waited    bool // it has ever been paused from outside, as by a wait for a lock
	chained   bool // see Machine.Keyed
	rests     bool // its last statement has ended
	commits   bool
	asksAgain bool // its next statement waits until it has lapsed
}

// New returns a Machine that gives no turns until SetAvailable. All times that it is told must be above 0.
func New(node mtm.NodeID, plant Plant) *Machine {
	return &Machine{node: node, plant: plant, txns: map[uint32]*txn{}}
}

// Ready returns and clears the output. It must be called after each input.
func (m *Machine) Ready() Ready {
	r := m.ready
	m.ready = Ready{}
	return r
}

// Enter precedes each statement that may collide, and asks for the turn unless the transaction has it, or has done without. If the Verdict is
// Waiting, an Answer follows.
func (m *Machine) Enter(now Time, r Request, statement Needer) Verdict {
	t := m.txns[r.PID]
	if t == nil {
		t = &txn{}
		m.txns[r.PID] = t
	}
	if t.Request, t.paused, t.commits, t.rests = r, false, false, false; t.standing == Lapsing || t.standing == Waiting {
		t.asksAgain = t.standing == Lapsing
		return Verdict{Standing: Waiting}
	}
	m.resume(t)
	m.delayed = slices.DeleteFunc(m.delayed, func(o *txn) bool { return o == t })
	v, until := m.judge(t, statement)
	if m.delay(now, t, until) {
		return Verdict{Standing: Waiting}
	}
	if t.standing == None || t.standing == Lapsed {
		m.request(now, t)
	}
	if v.Standing = t.standing; t.standing != Waiting {
		if t.used, t.active = true, now; t.delayedAt != 0 {
			t.waitedFor, t.delayedAt = t.waitedFor+min(now, t.delayedTo)-t.delayedAt, 0
		}
	}
	return v
}

func (m *Machine) request(now Time, t *txn) {
	m.notePause(now)
	if t.asked = now; t.Strict {
		m.strictTo = now + StrictFactor*WaitLimit
	}
	switch {
	case !m.available || now < m.refusedTo:
		t.standing = Unavailable
	case m.admits(now, t):
		m.admit(now, t)
	case m.overdue(now, t):
		t.standing = Overdue
	default:
		t.standing, m.queue = Waiting, append(m.queue, t)
		m.advance(now)
	}
}

// Leave ends a transaction's wait, its use of the turn, and its marks. last is the session's last transaction that may have committed.
func (m *Machine) Leave(now Time, pid uint32, last mtm.GID) {
	t := m.txns[pid]
	if t == nil {
		return
	}
	delete(m.txns, pid)
	is := func(o *txn) bool { return o == t }
	m.queue, m.delayed = slices.DeleteFunc(m.queue, is), slices.DeleteFunc(m.delayed, is)
	for _, key := range t.marks {
		m.ready.Marks = append(m.ready.Marks, MarkChange{PID: pid, Key: key, Release: true, After: last})
	}
	if t.standing.admitted() {
		took := min(now-t.since, maxOpen)
		m.admitted, m.left = m.admitted-1, now
		m.usual.add(took)
		m.sharing.took(took, t.since-t.asked)
		if last.Seq > m.last.Seq && !m.plant.ForgetsCommits {
			m.last = last
		}
	}
	m.advance(now)
}

// Rests tells that the statement of process pid has ended, and returns the standing of its transaction.
func (m *Machine) Rests(now Time, pid uint32) Standing {
	if t := m.txns[pid]; t != nil {
		if t.waitedFor = 0; t.standing.Writes() {
			t.rests, t.active = true, now
		}
	}
	return m.Standing(pid)
}

// Commits tells that the transaction of process pid has begun its commit.
func (m *Machine) Commits(now Time, pid uint32) {
	if t := m.txns[pid]; t != nil && t.standing.Writes() {
		t.commits, t.active = true, now
	}
}

// SetPaused tells whether the transaction of process pid is not expected to go on soon, as when it waits for a cluster-wide lock. It then lapses
// after one tick if somebody waits for the turn.
func (m *Machine) SetPaused(now Time, pid uint32, paused bool) {
	if t := m.txns[pid]; t != nil {
		if t.paused, t.waited = paused, true; paused && t.standing.Writes() {
			t.active = now
		}
	}
}

// Granted tells that the lock manager has granted the node's last request.
func (m *Machine) Granted(now Time) {
	c := &m.claim
	fair := min(max((now-c.asked)/4, minSlice), maxSlice)
	c.granted, c.sliceEnd, c.linger = true, now+min(max(fair, 8*m.usual.value), maxSlice), fair/10
	m.sharing.period.waited += now - max(c.asked, m.sharing.period.began)
	m.admitWaiting(now)
	m.advance(now)
}

// Recalled tells that another node waits for the key.
func (m *Machine) Recalled(now Time) {
	if c := &m.claim; c.granted && !c.recalled {
		c.recalled = true
		m.Tick(now)
	}
}

// Refused tells that the lock manager has failed the node's last request.
func (m *Machine) Refused(now Time) {
	m.claim, m.refusedTo = claim{}, now+askAgainAfter
	m.dismiss(func(*txn) bool { return true }, Unavailable)
}

// Lost tells that the node may have lost the key in a change of generation. The marks of a transaction that has just lapsed may have come too late.
func (m *Machine) Lost(now Time) {
	for _, t := range m.txns {
		if t.standing.admitted() || t.standing == Lapsed && t.used {
			t.standing = Unavailable
			m.answerLapsing(t)
		}
	}
	m.ready.Withdraw = m.claim.mode != 0
	m.claim, m.admitted = claim{}, 0
	m.advance(now)
}

// SetAvailable tells whether there is a lock manager to ask for turns.
func (m *Machine) SetAvailable(now Time, available bool) {
	if m.available = available; !available {
		m.dismiss(func(*txn) bool { return true }, Unavailable)
		m.Lost(now)
	}
}

// Queued reports whether a transaction of this node waits for the turn, or for marks to go.
func (m *Machine) Queued() bool { return len(m.queue)+len(m.delayed) > 0 }

// busy reports whether a transaction of this node, or another node, waits.
func (m *Machine) busy() bool { return len(m.queue) > 0 || m.claim.recalled }

// Due returns when Tick is due, or 0 if it is not.
func (m *Machine) Due(now Time) Time {
	switch {
	case m.busy() && m.claim.granted && m.admitted == 0:
		return m.lingerEnd()
	case m.busy(), m.crowded(), len(m.delayed) > 0:
		return now + TickEvery
	}
	return 0
}

// crowded reports whether admitted transactions run beside the writers of other nodes, or keep them waiting.
func (m *Machine) crowded() bool {
	return m.admitted > 0 && (m.busy() || m.claim.mode == mtm.LockShare)
}

// lingerEnd returns until when a recalled key that is unused is kept, for the next transaction of a client that has just ended one.
func (m *Machine) lingerEnd() Time { return min(m.claim.sliceEnd, m.left+m.claim.linger) }

// Tick applies the limits. It takes time in proportion to the open transactions.
func (m *Machine) Tick(now Time) {
	m.dismiss(func(t *txn) bool { return m.overdue(now, t) }, Overdue)
	m.wake(func(t *txn) bool { return now >= t.delayedTo })
	if m.crowded() {
		m.lapse(now)
	}
	m.admitWaiting(now)
	m.advance(now)
}

// mode returns the mode in which the node now wants the key.
func (m *Machine) mode(now Time) mtm.LockMode {
	if m.sharing.on && now >= m.strictTo {
		return mtm.LockShare
	}
	return mtm.LockExclusive
}

// admits reports whether t may begin to use the turn (T1, T4).
func (m *Machine) admits(now Time, t *txn) bool {
	c := &m.claim
	if !c.granted || c.mode == mtm.LockShare && (t.Strict || m.mode(now) != mtm.LockShare) {
		return false
	}
	return !c.recalled || now < c.sliceEnd && (len(t.marks) > 0 || now >= m.chainsMoveUntil())
}

func (m *Machine) admit(now Time, t *txn) {
	if t.standing = Alone; m.claim.mode == mtm.LockShare {
		t.standing = Shared
	}
	m.admitted, t.since, t.active = m.admitted+1, now, now
}

func (m *Machine) admitWaiting(now Time) {
	var still []*txn
	for _, t := range m.queue {
		if !m.admits(now, t) {
			still = append(still, t)
			continue
		}
		m.admit(now, t)
		m.ready.Answers = append(m.ready.Answers, Answer{t.PID, t.standing})
	}
	m.queue = still
}

// dismiss lets the waiting transactions for which goes returns true run without the turn.
func (m *Machine) dismiss(goes func(*txn) bool, as Standing) {
	m.queue = slices.DeleteFunc(m.queue, func(t *txn) bool {
		if !goes(t) {
			return false
		}
		t.standing, m.ready.Answers = as, append(m.ready.Answers, Answer{t.PID, as})
		return true
	})
}

// advance gives up a key that is unused and in somebody's way, and asks for it, in the mode that is now right, if a transaction waits.
func (m *Machine) advance(now Time) {
	c := &m.claim
	unused := m.admitted == 0 && (len(m.queue) > 0 || now >= m.lingerEnd())
	if c.granted && m.busy() && (unused || m.plant.HandsOverEarly && c.recalled) {
		m.ready.Release, m.ready.After = c.mode, m.last // T2
		m.claim = claim{}
	}
	switch mode := m.mode(now); {
	case len(m.queue) == 0:
	case c.mode == 0:
		m.claim, m.ready.Ask = claim{mode: mode, asked: now}, mode
	case !c.granted && c.mode != mode:
		c.mode, m.ready.Withdraw, m.ready.Ask = mode, true, mode
	}
}

// Saw tells of count transactions of node origin, this one included, that are being committed. rows has hashes of the rows that they write, or is
// nil if those are not known.
func (m *Machine) Saw(now Time, origin mtm.NodeID, count int, rows []uint64) {
	m.notePause(now)
	m.sharing.saw(now, origin, count, rows)
	m.advance(now)
}

// notePause precedes a transaction. It is no pause if commits only stall.
func (m *Machine) notePause(now Time) {
	if m.admitted == 0 && !m.Queued() {
		m.sharing.resume(now)
	}
}

// Met tells of a sign that a transaction of this node wanted the same row as another.
func (m *Machine) Met(now Time) {
	if s := &m.sharing; !s.on || now-s.sawMeeting > 2*s.window() { // else it is likely the meeting that Saw has counted
		s.met(now)
	}
}

// Standing returns the standing of the transaction of process pid.
func (m *Machine) Standing(pid uint32) Standing {
	if t := m.txns[pid]; t != nil {
		return t.standing
	}
	return None
}

// Use is a transaction that has the turn or marks, or has waited for one of them since Asked.
type Use struct {
	PID      uint32
	Standing Standing // Waiting, Alone or Shared; Lapsed stands for marks
	Marks    bool     // it has marks, or waits for them to go
	Asked    Time
}

// Uses lists the transactions that keep others waiting, or wait, by process ID.
func (m *Machine) Uses() (list []Use) {
	for _, pid := range slices.Sorted(maps.Keys(m.txns)) {
		switch t := m.txns[pid]; {
		case slices.Contains(m.delayed, t):
			list = append(list, Use{pid, Waiting, true, t.delayedAt})
		case t.standing == Waiting || t.standing.Writes():
			list = append(list, Use{pid, t.standing, false, t.asked})
		case len(t.marks) > 0:
			list = append(list, Use{pid, Lapsed, true, t.asked})
		}
	}
	return list
}

// average is a moving average of durations.
type average struct{ value Time }

func (a *average) add(sample Time) {
	if a.value == 0 {
		a.value = sample
	}
	a.value += (sample - a.value) / 8
}
