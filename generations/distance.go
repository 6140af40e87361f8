package generations

import "mtm"

// This file is about nodes that are far apart. Each heartbeat asks for a lease that suits the measured round trip, and its answer grants one.
//
//   - L2: a holder counts what was granted, not what it asked for. An answer that names no length grants Lease.
//   - L3: no grant is longer than State.LongestLease, which is durable first. A node that starts waits that long before it votes (V3).
//   - L4: a short grant does not end the promise of a longer one.

const (
	// MaxLease bounds a grant, in milliseconds. It suits round trips of up to 430 ms.
	MaxLease = 1000

	nearTrip    = 30     // milliseconds: up to this round trip, Lease and the deadlines of a local network will do
	leaseStep   = 100    // so that jitter seldom changes LongestLease
	longestKept = 10_000 // milliseconds for which LongestLease outlasts its last use

	tripSamples = 8 // of a period, at least
	tripPeriod  = 500
)

// LeasePlant names faults for tests.
type LeasePlant struct {
	AsAsked   bool // against L2
	Forgotten bool // against L3
	Shortened bool // against L4
}

// promiseOf is for how long a voter keeps to a lease: clocks drift.
func promiseOf(lease uint64) uint64 { return lease + lease/10 + 1 }

// distance is the shortest round trip of the last two periods, so that neither a pause nor a queue counts.
type distance struct {
	last, current uint64
	samples       int
	began         uint64
}

func (d *distance) add(now, trip uint64) {
	if d.samples >= tripSamples && now >= d.began+tripPeriod {
		d.last, d.samples = d.current, 0
	}
	if d.samples == 0 {
		d.current, d.began = trip, now
	}
	d.current = min(d.current, trip)
	d.samples++
}

func (d *distance) trip() uint64 { return min(d.last, d.current) }

// RoundTrip is the steady round trip to a peer, in milliseconds; 0 if that is not known.
func (m *Machine) RoundTrip(id mtm.NodeID) uint64 {
	if p := m.peers[id]; p != nil {
		return p.distance.trip()
	}
	return 0
}

// Reach is what deadlines must allow for each round trip, in milliseconds: that to the furthest peer, or 0 on a local network.
func (m *Machine) Reach() (trip uint64) {
	for _, p := range m.peers {
		if t := p.distance.trip(); p.up && t > nearTrip {
			trip = max(trip, t)
		}
	}
	return min(trip, MaxLease)
}

// echo is the stamp of the peer's last heartbeat, advanced by the time for which it has been here.
func (m *Machine) echo(p *peer) uint64 {
	if !p.hasBeaten {
		return 0
	}
	return p.beat.Sent + m.now - p.beatAt
}

func (m *Machine) measure(p *peer, echo uint64) {
	if at := echo & (1<<lifeShift - 1); echo != 0 && echo == m.cfg.Life<<lifeShift|at {
		p.distance.add(m.now, m.now-min(at, m.now))
	}
}

// leaseFor is Heartbeat.Lease for a round trip.
func leaseFor(trip uint64) uint64 {
	if trip <= nearTrip {
		return 0
	}
	return min((Lease+2*trip+leaseStep-1)/leaseStep*leaseStep, MaxLease)
}

// grant promises a lease, and gives HeartbeatAck.Lease.
func (m *Machine) grant(p *peer, asked uint64) (granted uint64) {
	if asked > Lease {
		granted, m.grantedAt = min(asked, MaxLease), m.now
	}
	if granted > m.st.LongestLease { // L3
		m.st.LongestLease = granted
		m.persist()
	}
	if m.cfg.Plant.Shortened {
		p.promised = 0
	}
	p.promised = max(p.promised, m.now+promiseOf(max(granted, Lease))) // L4
	return granted
}

func (m *Machine) onAck(p *peer, a mtm.HeartbeatAck) {
	p.ackedAt, p.calledAt = m.now, 0
	if m.cfg.Plant.AsAsked {
		a.Lease = leaseFor(p.distance.trip())
	}
	if at, ok := m.sentAt(a.Sent); ok {
		p.leased = max(p.leased, at+max(min(a.Lease, MaxLease), Lease)) // L2
	}
}

// forgetLongest lets restarts be quick again when no peer is far any more.
func (m *Machine) forgetLongest() {
	if m.st.LongestLease != 0 && m.now > m.grantedAt+longestKept {
		m.st.LongestLease = 0
		m.persist()
	}
}

// voteTime is how long a vote may take: the end of a lease, and a round trip.
func (m *Machine) voteTime() uint64 {
	reach := m.Reach()
	return promiseOf(max(Lease, m.st.LongestLease, leaseFor(reach))) + reach
}
