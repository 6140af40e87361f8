package turns

import (
	"cmp"
	"maps"
	"slices"

	"mtm/internal/mtm"
)

// Ready is the output of a Machine, in the order in which it is due.
type Ready struct {
	Withdraw bool         // withdraw the node's last request from the lock manager, granted or not
	Release  mtm.LockMode // unless 0, release the key, which the node has in this mode, after the transaction After
	After    mtm.GID
	Ask      mtm.LockMode // unless 0, request the key in this mode. Answers to earlier requests must be ignored from now on
	Answers  []Answer
	Lapsed   int // how many transactions have lapsed
}

// Answer ends the wait of a transaction.
type Answer struct {
	PID      uint32
	Standing Standing
}

// Plant holds bugs that the simulator can inject, to check that it finds them.
type Plant struct {
	HandsOverEarly bool // the node gives the key up while transactions are admitted (breaks T1)
	ForgetsCommits bool // the release does not wait for the node's commits (breaks T2)
}

// Machine is one node's part in the turn of one database. It is not safe for concurrent use.
type Machine struct {
	plant     Plant
	available bool
	refusedTo Time

	claim    claim
	txns     map[uint32]*txn
	queue    []*txn // those that wait, in order of arrival
	admitted int
	last     mtm.GID // the latest commit of a transaction that was admitted under the claim

	// left is when the last transaction ended that was admitted in a slice, and leftSince when it was admitted.
	left, leftSince Time

	usual    average // how long transactions stay admitted, unless they lapse
	waryTo   Time
	strictTo Time // the node shares no turn until then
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
	// recalledAt is the time of the first recall.
	recalledAt Time
	// stretched is true while an unusually long transaction delays the handover, so that others may as well run.
	stretched bool
}

type txn struct {
	Request
	standing Standing
	asked    Time
	since    Time // of its first admission; 0 before
	stands   Time // see HoldLimit
	blocked  Time // since when it waits for a cluster-wide lock, or 0
	late     bool // it was admitted after the slice
}

// New returns a Machine that gives no turns until SetAvailable. All times that it is told must be above 0.
func New(plant Plant) *Machine { return &Machine{plant: plant, txns: map[uint32]*txn{}} }

// Ready returns and clears the output. It must be called after each input.
func (m *Machine) Ready() Ready {
	r := m.ready
	m.ready = Ready{}
	return r
}

// Enter asks for the turn, before each statement that may collide. Only a transaction's first request counts, unless it stands Aside.
func (m *Machine) Enter(now Time, r Request) Standing {
	t := m.txns[r.PID]
	switch {
	case t == nil:
		t = &txn{}
		m.txns[r.PID] = t
	case t.standing != Aside:
		t.blocked = 0
		return t.standing
	case now-t.since >= t.scale(HoldLimit):
		t.standing = Lapsed
		return Lapsed
	}
	m.notePause(now)
	if r.Strict {
		m.strictTo = now + StrictFactor*WaitLimit
	}
	t.Request, t.asked, t.blocked = r, now, 0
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
	return t.standing
}

// Leave ends a transaction's wait, or its use of the turn. last is the session's last transaction that may have committed.
func (m *Machine) Leave(now Time, pid uint32, last mtm.GID) {
	t := m.txns[pid]
	if t == nil {
		return
	}
	delete(m.txns, pid)
	switch took := now - t.since; {
	case t.standing == Waiting:
		m.queue = slices.DeleteFunc(m.queue, func(o *txn) bool { return o == t })
	case t.standing.admitted():
		m.admitted--
		if !t.late {
			m.left, m.leftSince, m.claim.stretched = now, t.since, false
		}
		m.usual.add(min(took, HoldLimit))
		m.sharing.took(min(took, HoldLimit), max(t.since-t.asked, 0))
		if last.Seq > m.last.Seq && !m.plant.ForgetsCommits {
			m.last = last
		}
	case t.standing == Lapsed && took < HoldLimit && m.sharing.metAt > t.since-HoldLimit:
		m.waryTo = 0
	}
	m.advance(now)
}

// SetBlocked tells whether the transaction of process pid, if it has asked for the turn, may be waiting for a cluster-wide lock.
func (m *Machine) SetBlocked(now Time, pid uint32, blocked bool) {
	if t := m.txns[pid]; t != nil && blocked {
		t.blocked = cmp.Or(t.blocked, now)
	} else if t != nil {
		t.blocked = 0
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
		c.recalled, c.recalledAt = true, now
		m.Tick(now)
	}
}

// Refused tells that the lock manager has failed the node's last request.
func (m *Machine) Refused(now Time) {
	m.claim, m.refusedTo = claim{}, now+askAgainAfter
	m.dismiss(func(*txn) bool { return true }, Unavailable)
}

// Lost tells that the node may have lost the key in a change of generation.
func (m *Machine) Lost(now Time) {
	for _, t := range m.txns {
		if t.standing.admitted() {
			t.standing = Unavailable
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

// busy reports whether a transaction of this node, or another node, waits.
func (m *Machine) busy() bool { return len(m.queue) > 0 || m.claim.recalled }

// Due returns when Tick is due, or 0 if it is not.
func (m *Machine) Due(now Time) Time {
	switch {
	case !m.busy():
		return 0
	case m.claim.granted && m.admitted == 0:
		return m.lingerEnd()
	}
	return now + TickEvery
}

// lingerEnd returns until when a recalled key that is unused is kept, for the next transaction of a client that has just ended one.
func (m *Machine) lingerEnd() Time { return min(m.claim.sliceEnd, m.left+m.claim.linger) }

// Tick applies the limits. It takes time in proportion to the open transactions.
func (m *Machine) Tick(now Time) {
	m.dismiss(func(t *txn) bool { return m.overdue(now, t) }, Overdue)
	if m.claim.granted && m.busy() {
		m.lapse(now)
		m.admitWaiting(now)
	}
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
	if !c.granted || c.mode == mtm.LockShare && (t.Strict || !c.stretched && m.mode(now) != mtm.LockShare) {
		return false
	}
	return !c.recalled || now < c.sliceEnd || c.stretched
}

func (m *Machine) admit(now Time, t *txn) {
	c := &m.claim
	if t.standing, t.late = Alone, c.stretched; c.mode == mtm.LockShare {
		t.standing = Shared
	}
	if m.admitted++; t.since == 0 {
		t.since = now
	}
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
	if m.admitted+len(m.queue) == 0 {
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

// Use is a transaction that is admitted, or has waited since Asked.
type Use struct {
	PID      uint32
	Standing Standing
	Asked    Time
}

// Uses lists the transactions that are admitted or wait, by process ID.
func (m *Machine) Uses() (list []Use) {
	for _, pid := range slices.Sorted(maps.Keys(m.txns)) {
		if t := m.txns[pid]; t.standing == Waiting || t.standing.admitted() {
			list = append(list, Use{pid, t.standing, t.asked})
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
