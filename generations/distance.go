package generations

import "mtm/internal/mtm"

// This file adapts leases and deadlines to nodes that are far apart. Each heartbeat asks for a lease that suits the measured round trip, and its
// acknowledgement grants one.
//
//   - L2: the holder of a lease counts the length that was granted, not the one it asked for. An acknowledgement that names no length grants the
//     default length, Lease.
//   - L3: no grant is longer than State.LongestLease, which is durable first. A node that starts waits that long before it votes (V3).
//   - L4: a shorter grant does not end the promise of an earlier, longer one.

const (
	// MaxLease is the longest lease that a node grants, in milliseconds. It suits round trips of up to 430 ms.
	MaxLease = 1000

	// nearTrip is the longest round trip, in milliseconds, that counts as a local network. For peers that are further away, leases and the timeouts
	// of commits and elections are lengthened, so that they do not expire while an answer is on its way.
	nearTrip = 30
	// leaseStep is the unit, in milliseconds, to which the lengths of leases are rounded up. The longest granted length is persisted, and rounding
	// keeps jitter from changing it often.
	leaseStep = 100
	// longestKept is how many milliseconds a node keeps State.LongestLease, counted from its last grant of more than the default length. A restarted
	// node must wait out that lease before it votes.
	longestKept = 10_000

	// tripSamples is how many round trips to a peer are measured, at least, before a new measuring period begins. The network latency is estimated
	// as the shortest round trip of the last two periods.
	tripSamples = 8
	tripPeriod  = 500
)

// LeasePlant holds bugs that tests can inject into the rules for lease lengths, to check that they find them.
type LeasePlant struct {
	AsAsked bool // AsAsked is an injected bug: a node relies on a lease for the length that it asked for, not the granted one (breaks L2).
	// Forgotten is an injected bug: a restarted node votes without waiting out the longest lease that it has granted (breaks L3).
	Forgotten bool
	Shortened bool // Shortened is an injected bug: granting a shorter lease cuts short a longer one that is still running (breaks L4).
}

// promiseOf returns how long the granting node honors a lease of the given length: a tenth longer, to allow for clock drift.
func promiseOf(lease uint64) uint64 { return lease + lease/10 + 1 }

// distance tracks the shortest round trip to a peer over the last two periods. Taking the minimum filters out pauses and queueing.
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

// Reach returns the milliseconds that deadlines must allow for each round trip: the round trip to the furthest connected peer, or 0
// on a local network.
func (m *Machine) Reach() (trip uint64) {
	for _, p := range m.peers {
		if t := p.distance.trip(); p.up && t > nearTrip {
			trip = max(trip, t)
		}
	}
	return min(trip, MaxLease)
}

// echo returns the timestamp of the peer's last heartbeat plus the time since it arrived, from which the peer computes the round trip.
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

// leaseFor returns the lease length to request from a peer with the given round trip (Heartbeat.Lease), or 0 for the default length.
func leaseFor(trip uint64) uint64 {
	if trip <= nearTrip {
		return 0
	}
	return min((Lease+2*trip+leaseStep-1)/leaseStep*leaseStep, MaxLease)
}

// grant gives peer p a lease of the length asked, up to MaxLease. It returns the length for HeartbeatAck.Lease, where 0 means the default.
func (m *Machine) grant(p *peer, asked uint64) (granted uint64) {
	if asked > Lease {
		granted, m.grantedAt = min(asked, MaxLease), m.now
	}
	if granted > m.st.LongestLease { // Persist the longest lease before granting it, so that a restart waits it out (L3).
		m.st.LongestLease = granted
		m.persist()
	}
	if m.cfg.Plant.Shortened {
		p.promised = 0
	}
	p.promised = max(p.promised, m.now+promiseOf(max(granted, Lease))) // A shorter lease never cuts an earlier, longer one short (L4).
	return granted
}

func (m *Machine) onAck(p *peer, a mtm.HeartbeatAck) {
	p.ackedAt, p.calledAt = m.now, 0
	if m.cfg.Plant.AsAsked {
		a.Lease = leaseFor(p.distance.trip())
	}
	if at, ok := m.sentAt(a.Sent); ok {
		// Extend this node's lease by the length that the peer granted. That may be less than was requested, and the peer is bound by no more (L2).
		p.leased = max(p.leased, at+max(min(a.Lease, MaxLease), Lease))
	}
}

// forgetLongest resets State.LongestLease once no distant peer has needed a long lease for a while. A restarted node must wait that long before it
// votes to exclude anyone, since the holder may still be serving reads.
func (m *Machine) forgetLongest() {
	if m.st.LongestLease != 0 && m.now > m.grantedAt+longestKept {
		m.st.LongestLease = 0
		m.persist()
	}
}

// voteTime returns how many milliseconds a vote on a generation may take, including a round trip. Before it votes to exclude a node, the voter waits
// out the lease that it has granted to that node, so that the excluded node serves no stale reads.
func (m *Machine) voteTime() uint64 {
	reach := m.Reach()
	return promiseOf(max(Lease, m.st.LongestLease, leaseFor(reach))) + reach
}
