package locks

import (
	"fmt"

	"mtm/internal/mtm"
)

// Config configures a Manager. Times are in milliseconds, on the clock that is passed to Tick.
type Config struct {
	ID          mtm.NodeID
	Incarnation uint64 // Incarnation identifies this process. It must be above 0, and above those of the node's earlier processes.
	Retransmit  uint64 // Retransmit is the time after which an unanswered message is sent again.
	// Finished reports whether all members have finished a session's transactions up to the given one. Only then are the session's locks released.
	Finished func(mtm.GID) bool
	Plant    Plant
}

// Plant holds bugs that the simulator can inject into the lock manager, to check that it finds them.
type Plant struct {
	// SurvivesExclusion is an injected bug: a node that was excluded keeps its locks, although other nodes may have held them meanwhile (breaks K4).
	SurvivesExclusion bool
	// GrantsEarly is an injected bug: the master grants locks before all members have reported (breaks K1).
	GrantsEarly bool
	// ReportsEarly is an injected bug: a member reports before it has finished the transactions of earlier generations. A lock's new holder may then
	// miss what the previous holder, on a failed node, has committed (breaks K3).
	ReportsEarly bool
	// ReleasesEarly is an injected bug: a lock is released before its holder's transaction is finished on all members (breaks K5).
	ReleasesEarly bool
}

// Request asks for a lock for the session whose PostgreSQL process is PID.
type Request struct {
	Ticket mtm.LockTicket
	PID    uint32
	Key    mtm.LockKey
	Mode   mtm.LockMode
	Try    bool
}

// Answer is the result of a Request that was not withdrawn. If Granted is false and Err is nil, the request was a try, and conflicts with another
// session; or it is a granted turn, which the master recalls.
type Answer struct {
	Ticket  mtm.LockTicket
	Granted bool
	Err     *mtm.Error
}

// Ready is the output of a Manager. A grant or a release may rest on commits and generation changes that the node has just journaled. So the caller
// must not deliver Send and Answers until those records are durable.
type Ready struct {
	Send    []mtm.Message
	Answers []Answer
	Lost    []uint32 // Lost lists the sessions that have lost their locks, and must commit nothing more.
	// Marks replaces the marks of the cluster if NewMarks is true. That must take effect before Answers.
	Marks    []mtm.Mark
	NewMarks bool
}

// Manager is one node's part of the lock manager. It is not safe for concurrent use.
type Manager struct {
	cfg    Config
	gen    mtm.Generation
	up     mtm.NodeSet // up are the connected peers.
	own    claims
	link   masterLink
	master *master // master is the lock master's state, or nil if this node is not the lock master.
	// local queues the reports and replies that this node sends to itself when it is the master, since it also has sessions of its own.
	local []mtm.Body
	marks []mtm.Mark // as the master has last listed them
	ready Ready
}

// New returns one node's manager of cluster-wide locks. It knows no members, and can get no lock, until Enter gives it a generation.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, own: newClaims()} }

// Ready returns and clears the output since the last call: the messages to send, the answers to lock requests, and the sessions
// that have lost their locks.
func (m *Manager) Ready() Ready {
	m.flush()
	for len(m.local) > 0 {
		body := m.local[0]
		m.local = m.local[1:]
		m.Receive(m.cfg.ID, body)
		m.flush()
	}
	r := m.ready
	m.ready = Ready{}
	return r
}

// Enter tells the manager the new generation, and whether this node is one of its donors. A node that is no member or no donor loses its locks,
// because other nodes may have held them in its absence (K4).
func (m *Manager) Enter(gen mtm.Generation, donor bool) {
	m.gen, m.link, m.master = gen, masterLink{}, nil
	// A node that is excluded, or is no donor, loses its locks (K4). The sessions that held them can commit nothing more.
	if (!donor || !gen.Members.Has(m.cfg.ID)) && !m.cfg.Plant.SurvivesExclusion {
		m.loseAll()
	}
	m.refuseWaiting()
	if m.masterID() == m.cfg.ID {
		m.master = newMaster(m)
		m.master.repeat()
	}
}

// Settling reports whether this member still withholds its report in a new generation, so that the master grants nothing (K1, K3). The caller ends
// that with Settle.
func (m *Manager) Settling() bool { return !m.link.settled && m.gen.Members.Has(m.cfg.ID) }

// Settle lets this node report to the master. Call it once the node is online, and the transactions of earlier generations and incarnations are
// finished, so that a lock's next holder sees them (K3).
func (m *Manager) Settle() { m.link.settled, m.link.due = true, reportFull }

// PeerUp records that a peer is connected.
func (m *Manager) PeerUp(id mtm.NodeID) {
	m.up = m.up.With(id)
	if id == m.masterID() {
		m.link.due = reportFull
	}
	if m.master != nil && m.gen.Members.Has(id) {
		m.master.poll(id)
	}
}

// PeerDown records that the link to a peer is lost, so that it is sent no messages. Its claims stay until it is excluded, or reports anew.
func (m *Manager) PeerDown(id mtm.NodeID) {
	m.up = m.up.Without(id)
}

// Tick advances the clock, and repeats what has not been answered in time: this node's report and, on the master, its requests for reports.
func (m *Manager) Tick(now uint64) {
	if l := &m.link; now >= l.retryAt {
		l.retryAt = now + m.cfg.Retransmit
		if l.acked < l.overdue || m.own.waitsSince(l.overdueTicket) {
			l.due = reportFull
		}
		l.overdue, l.overdueTicket = l.seq, m.own.newest
		if m.master != nil {
			m.master.repeat()
		}
	}
}

// Receive handles a message, and reports whether it was meant for the lock manager.
func (m *Manager) Receive(from mtm.NodeID, body mtm.Body) bool {
	switch b := body.(type) {
	case mtm.LockReport:
		if m.master != nil && b.Epoch.Gen == m.gen.Num && m.gen.Members.Has(from) {
			m.master.onReport(from, b)
		}
	case mtm.LockReply:
		if from == m.masterID() && b.Epoch.Gen == m.gen.Num { // Only the current generation's master is heeded (K2).
			m.onReply(b)
		}
	default:
		return false
	}
	return true
}

func (m *Manager) masterID() mtm.NodeID {
	for id := mtm.NodeID(1); id <= mtm.MaxNodes; id++ {
		if m.gen.Members.Has(id) {
			return id
		}
	}
	return 0
}

func (m *Manager) send(to mtm.NodeID, body mtm.Body) {
	switch {
	case to == m.cfg.ID:
		m.local = append(m.local, body)
	case m.up.Has(to):
		m.ready.Send = append(m.ready.Send, mtm.Message{From: m.cfg.ID, To: to, Body: body})
	}
}

// unavailable returns why this node can get no cluster-wide lock in its current generation, or nil if it can.
func (m *Manager) unavailable() *mtm.Error {
	if !m.gen.Members.Has(m.cfg.ID) {
		return mtm.NotOnline(mtm.StatusDisabled, fmt.Sprintf("It is not a member of %v, so it cannot take a cluster-wide lock.", m.gen))
	}
	return nil
}
