package generations

// This file reduces the wakeups of an idle node. The event loop sets its timer to fire only when a heartbeat is nearly overdue. A peer's heartbeat
// wakes the node earlier, and it then sends its own if that is due. So all nodes come to send their heartbeats together, and each wakes once for
// all of them. No safety rule depends on this: a node whose heartbeat is late only loses its lease sooner.

// restBeat is the longest interval between two heartbeats of an idle node, in milliseconds. It leaves time for the acknowledgement to renew the
// node's lease before that runs out (Lease).
const restBeat = 115

// RestsUntil returns until when an idle node may suspend its periodic timer, which is when its next heartbeat is due. It returns 0, meaning that the
// timer keeps running, unless all connected nodes are online members on a local network, and answer promptly.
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
