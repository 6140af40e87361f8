package locks

import (
	"fmt"
	"slices"

	"mtm/coordinator/turns"
	"mtm/internal/mtm"
)

// This file is a member's side of the lock manager: its sessions' requests, and its reports to the master.

type reportKind uint8

const (
	reportNothing reportKind = iota
	reportChanges
	reportFull
)

// masterLink is the state of this node's reports to the master: what was sent, what was acknowledged, and what is due. It is reset in each
// generation.
type masterLink struct {
	// settled is true once this node may report (K3, Settle).
	settled bool
	// master is the master's incarnation, or 0 if that is not known yet. Replies from earlier incarnations are ignored.
	master uint64
	seq    uint64 // seq is the sequence number of the last report that was sent.
	acked  uint64
	probe  uint64

	marksSeq uint64 // of the last list of marks from this master

	due     reportKind
	added   []mtm.LockClaim // added lists the new claims, which have yet to be reported.
	dropped []mtm.LockTicket

	retryAt uint64
	// overdue is the sequence number of the report that the master should have acknowledged by retryAt. If it has not, this node reports in full.
	overdue uint64
	// overdueTicket is the newest claim that the master should have answered by retryAt. If it or an earlier one still waits then, the answer may be
	// lost, so this node reports in full.
	overdueTicket mtm.LockTicket
}

// CodeTooMany is the SQLSTATE (out_of_memory) of a lock request that fails because the node's sessions have too many cluster-wide locks (MaxClaims).
const CodeTooMany = "53200"

var errTooMany = &mtm.Error{
	Code: CodeTooMany, Msg: "too many cluster-wide locks",
	Detail: fmt.Sprintf("The sessions of one node may hold or wait for %d of them.", MaxClaims), Hint: "Release locks sooner, or use fewer keys.",
}

// Acquire requests a lock. Exactly one Answer follows, unless the request is withdrawn first. A granted turn gets another one for each recall.
func (m *Manager) Acquire(r Request) {
	if err := m.unavailable(); err != nil {
		m.answer(Answer{Ticket: r.Ticket, Err: err})
		return
	}
	if slices.ContainsFunc(m.own.on(r.PID, r.Key), func(c *claim) bool { return c.state == held && c.Mode == r.Mode }) {
		m.answer(Answer{Ticket: r.Ticket, Granted: true})
		return
	}
	if !m.own.hasRoom(r.Key) {
		m.answer(Answer{Ticket: r.Ticket, Err: errTooMany})
		return
	}
	c := &claim{Request: r}
	m.own.add(c)
	if r.Key.Mark() == 0 {
		m.ask(c)
		return
	}
	m.report(c, held)
	m.answer(Answer{Ticket: r.Ticket, Granted: true})
}

// ask queues the deferred claim c for the next report. c stays deferred while the session's earlier claim on the key is releasing, because the master
// would treat the session as a holder, and let it skip the queue. The same goes for a new session with the same process ID.
func (m *Manager) ask(c *claim) {
	if c.state == deferred && !m.own.isReleasing(c.PID, c.Key) {
		m.report(c, waiting)
	}
}

func (m *Manager) report(c *claim, as claimState) {
	c.state = as
	m.link.added = append(m.link.added, c.encode())
	m.link.due = max(m.link.due, reportChanges)
}

// Withdraw cancels a request whose answer is no longer awaited. If the lock was granted meanwhile, it is released.
func (m *Manager) Withdraw(ticket mtm.LockTicket) {
	if c := m.own.byTicket[ticket]; c != nil && c.state != releasing {
		m.drop(c)
	}
}

// Release releases a session's lock. The parameter after names the session's last transaction, if any. The release waits until all members have
// committed that and the earlier ones, so that the next holder sees their changes.
func (m *Manager) Release(pid uint32, key mtm.LockKey, mode mtm.LockMode, after mtm.GID) {
	for _, c := range m.own.on(pid, key) {
		if c.state == held && c.Mode == mode {
			m.release(c, after)
		}
	}
}

// ReleaseAll releases all locks of a session, and fails its pending requests. The parameter after names the session's last transaction, if any. The
// release waits until all members have committed that and the earlier ones, so that the next holder sees their changes.
func (m *Manager) ReleaseAll(pid uint32, after mtm.GID) {
	for _, c := range m.own.of(pid) {
		switch c.state {
		case held:
			m.release(c, after)
		case deferred, waiting:
			m.fail(c, &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling the wait for " + c.Key.String() + ": the session released all its locks"})
		case releasing:
		}
	}
}

func (m *Manager) release(c *claim, after mtm.GID) {
	c.state, c.after = releasing, after
	m.own.releasing = append(m.own.releasing, c)
}

// finishReleases frees the locks that sessions have released, once those sessions' transactions have ended on all members. The node keeps them until
// then, so that the next holder sees the changes (K5).
func (m *Manager) finishReleases() {
	var last mtm.GID // last caches one result of Config.Finished: a session that ends releases many locks after the same transaction.
	finished := true
	m.own.releasing = slices.DeleteFunc(m.own.releasing, func(c *claim) bool {
		if c.after != last {
			last, finished = c.after, c.after.IsZero() || m.cfg.Plant.ReleasesEarly || m.cfg.Finished(c.after)
		}
		if finished {
			m.drop(c)
			for _, next := range m.own.on(c.PID, c.Key) {
				m.ask(next)
			}
		}
		return finished
	})
}

func (m *Manager) drop(c *claim) {
	m.own.remove(c)
	m.link.added = slices.DeleteFunc(m.link.added, func(a mtm.LockClaim) bool { return a.Ticket == c.Ticket })
	m.link.dropped = append(m.link.dropped, c.Ticket)
	m.link.due = max(m.link.due, reportChanges)
}

func (m *Manager) answer(a Answer) { m.ready.Answers = append(m.ready.Answers, a) }

func (m *Manager) fail(c *claim, why *mtm.Error) {
	m.drop(c)
	m.answer(Answer{Ticket: c.Ticket, Err: why})
}

// refuseWaiting fails all pending lock requests if none can be granted, because this node is excluded from the cluster.
func (m *Manager) refuseWaiting() {
	why := m.unavailable()
	if why == nil {
		return
	}
	for _, c := range m.own.all() {
		if !c.granted() {
			m.fail(c, why)
		}
	}
}

// loseAll drops all locks that this node holds, because other nodes may have held them meanwhile, and lists their sessions in Ready.Lost.
func (m *Manager) loseAll() {
	var lost []uint32
	for _, c := range m.own.all() {
		if c.state == held {
			lost = append(lost, c.PID)
		}
		if c.granted() {
			m.own.remove(c)
		}
	}
	m.own.releasing = nil
	for _, c := range m.own.all() {
		m.ask(c)
	}
	slices.Sort(lost)
	m.ready.Lost = append(m.ready.Lost, slices.Compact(lost)...)
}

// flush drops the releasing claims whose transactions all members have now finished, and sends a report if one is due.
func (m *Manager) flush() {
	m.finishReleases()
	l := &m.link
	if l.due == reportNothing {
		return
	}
	r := mtm.LockReport{
		Epoch: mtm.LockEpoch{Gen: m.gen.Num, Master: l.master, Member: m.cfg.Incarnation},
		Full:  l.due == reportFull, Probe: l.probe, Claims: l.added, Dropped: l.dropped,
	}
	l.due, l.added, l.dropped = reportNothing, nil, nil
	// Do not report until this node is settled. The master grants nothing meanwhile, so a lock's next holder sees the transactions of earlier
	// generations (K3). Settle then has a full report sent.
	if !l.settled {
		return
	}
	if r.Full {
		r.Claims, r.Dropped = nil, nil
		for _, c := range m.own.all() {
			if c.state != deferred {
				r.Claims = append(r.Claims, c.encode())
			}
		}
	}
	l.seq++
	r.Seq = l.seq
	m.send(m.masterID(), r)
}

func (m *Manager) onReply(r mtm.LockReply) {
	l := &m.link
	// Ignore a reply from an earlier incarnation of the master: the new one does not know those grants (K2). The claims keep waiting, and the new
	// incarnation answers them.
	if r.Epoch.Master < l.master {
		return
	}
	if r.Epoch.Master > l.master {
		l.master, l.acked, l.probe, l.marksSeq, l.due = r.Epoch.Master, 0, 0, 0, reportFull
	}
	if r.Poll {
		l.due = reportFull
	}
	if r.Probe > l.probe {
		l.probe, l.due = r.Probe, max(l.due, reportChanges)
	}
	if r.Epoch.Member != m.cfg.Incarnation {
		return // The reply is for another incarnation of this node, so the tickets that it grants or denies mean nothing here.
	}
	l.acked = max(l.acked, r.Seq)
	m.takeMarks(r)
	for _, ticket := range r.Granted {
		if c := m.own.byTicket[ticket]; c != nil && c.state == waiting {
			c.state = held
			m.answer(Answer{Ticket: ticket, Granted: true})
		}
	}
	for _, ticket := range r.Denied {
		switch c := m.own.byTicket[ticket]; {
		case c == nil:
		case c.state == waiting && c.Try:
			// Fail the denied try, and also tell the master to drop the claim: the master may since have granted a retransmitted copy of it.
			m.fail(c, nil)
		case c.state == held && turns.IsKey(c.Key):
			m.answer(Answer{Ticket: ticket})
		}
	}
}
