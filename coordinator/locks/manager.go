package locks

import (
	"fmt"

	"mtm"
)

// Config is what a Manager must be told. Times are in milliseconds of Tick.
type Config struct {
	ID          mtm.NodeID
	Incarnation uint64             // above 0, and above those of the node's earlier processes
	Retransmit  uint64             // after which what was not answered is repeated
	Finished    func(mtm.GID) bool // whether all members have finished a session's transactions up to this one
	Plant       Plant
}

// Plant names faults that the simulator must be able to find.
type Plant struct {
	SurvivesExclusion bool // keep locks without being a donor (K4)
	GrantsEarly       bool // grant before all members have reported (K1)
	ReportsEarly      bool // report before earlier transactions are finished (K3)
	ReleasesEarly     bool // release before the holder's transaction is finished (K5)
}

// Request asks for a lock for the session whose PostgreSQL process is PID.
type Request struct {
	Ticket mtm.LockTicket
	PID    uint32
	Key    mtm.LockKey
	Mode   mtm.LockMode
	Try    bool
}

// Answer ends a Request that was not withdrawn. Neither Granted nor Err: it was a try, and another owner is in its way.
type Answer struct {
	Ticket  mtm.LockTicket
	Granted bool
	Err     *mtm.Error
}

// Ready is what a Manager asks for. Send and Answers must wait until what the node has to persist is durable.
type Ready struct {
	Send    []mtm.Message
	Answers []Answer
	Lost    []uint32 // sessions whose locks are gone: they must commit nothing more
}

// Manager is one node's part of the lock manager. It is not safe for concurrent use.
type Manager struct {
	cfg     Config
	gen     mtm.Generation
	capable mtm.NodeSet // peers in reach that have a lock manager
	older   mtm.NodeSet // peers in reach that have none
	own     claims
	link    masterLink
	master  *master    // nil on the other members
	local   []mtm.Body // between this node as a member and as the master
	ready   Ready
}

// New makes a Manager that is in no generation yet.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, own: newClaims()} }

// Ready returns what is to be done since the last call, and clears it.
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

// Enter moves to a generation. donor: this node has all that was committed before it.
func (m *Manager) Enter(gen mtm.Generation, donor bool) {
	m.gen, m.link, m.master = gen, masterLink{}, nil
	if (!donor || !gen.Members.Has(m.cfg.ID)) && !m.cfg.Plant.SurvivesExclusion { // K4
		m.loseAll()
	}
	m.refuseWaiting()
	if m.masterID() == m.cfg.ID {
		m.master = newMaster(m)
		m.master.repeat()
	}
}

// Settling reports whether the manager waits for Settle.
func (m *Manager) Settling() bool { return !m.link.settled && m.gen.Members.Has(m.cfg.ID) }

// Settle tells that this node may report in its generation (K3).
func (m *Manager) Settle() { m.link.settled, m.link.due = true, reportFull }

// PeerUp tells that the link to a peer works. A peer that is not capable is sent nothing.
func (m *Manager) PeerUp(id mtm.NodeID, capable bool) {
	m.PeerDown(id)
	if !capable {
		m.older = m.older.With(id)
		m.refuseWaiting()
		return
	}
	m.capable = m.capable.With(id)
	if id == m.masterID() {
		m.link.due = reportFull
	}
	if m.master != nil && m.gen.Members.Has(id) {
		m.master.poll(id)
	}
}

// PeerDown tells that the link is lost. The peer's locks stay until it is excluded, or reports again.
func (m *Manager) PeerDown(id mtm.NodeID) {
	m.capable, m.older = m.capable.Without(id), m.older.Without(id)
}

// Tick tells the time, and repeats what was not answered.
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

// Receive takes in a message, and reports whether it was one of the lock manager.
func (m *Manager) Receive(from mtm.NodeID, body mtm.Body) bool {
	switch b := body.(type) {
	case mtm.LockReport:
		if m.master != nil && b.Epoch.Gen == m.gen.Num && m.gen.Members.Has(from) {
			m.master.onReport(from, b)
		}
	case mtm.LockReply:
		if from == m.masterID() && b.Epoch.Gen == m.gen.Num { // K2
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
	case m.capable.Has(to):
		m.ready.Send = append(m.ready.Send, mtm.Message{From: m.cfg.ID, To: to, Body: body})
	}
}

// unavailable is why no lock can be granted to this node in its generation; nil: it can.
func (m *Manager) unavailable() *mtm.Error {
	if !m.gen.Members.Has(m.cfg.ID) {
		return mtm.NotOnline(mtm.StatusDisabled, fmt.Sprintf("It is not a member of %v, so it cannot take a cluster-wide lock.", m.gen))
	}
	if older := m.older.Intersect(m.gen.Members); older != 0 {
		return &mtm.Error{
			Code: mtm.CodeNotSupported, Msg: "cluster-wide locks are not available",
			Detail: fmt.Sprintf("Nodes %v run a release of mtmd that has no lock manager.", older), Hint: "Upgrade mtmd on these nodes.",
		}
	}
	return nil
}
