package coordinator

// Rest asks for how many milliseconds the node needs no Tick; 0: it has work, and needs the usual ones. The driver must ask again after
// each event. A Tick that comes within that time is not taken for a sign that the process has stood still.
func (n *Node) Rest() uint64 {
	n.restsUntil = 0
	if n.m != nil && n.online() && !n.leaving && len(n.txns)+len(n.outcomes)+len(n.pending) == 0 && n.now >= n.pace.busyEnd {
		n.restsUntil = n.m.RestsUntil()
	}
	return n.restsUntil - min(n.now, n.restsUntil)
}
