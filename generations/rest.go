package generations

// This file is about a node that has nothing to do. Its driver then ticks only when a heartbeat is nearly overdue. The heartbeat of a peer
// also tells it the time, so all nodes come to beat together, and each wakes once for all heartbeats. No rule of safety depends on this:
// a node that beats late only loses its lease sooner.

// restBeat is the longest time between two heartbeats of a node that rests, in milliseconds. The rest of Lease is left for the answer.
const restBeat = 115

// RestsUntil is the time of the next Tick that the node needs, if no event comes first. It is 0 unless all nodes that it hears are near,
// online in its generation, and prompt.
func (m *Machine) RestsUntil() uint64 {
	members := m.st.Gen.Members
	if !m.Established() || m.Electing() || m.Reach() != 0 || len(m.slow) > 0 || m.Leavers() != 0 || m.Connected() != members || m.OnlinePeers() != members {
		return 0
	}
	for id, p := range m.peers {
		if members.Has(id) && (m.Unanswered(id) >= m.cfg.Heartbeat/2 || p.beat.Lull.Ask != 0) {
			return 0
		}
	}
	return m.beatAt - min(m.beatAt, m.cfg.Heartbeat) + max(restBeat, m.cfg.Heartbeat)
}
