package coordinator

// Rest returns for how many milliseconds the idle node needs no Tick, or 0 if it has work and needs ticks at the usual rate. The driver must call
// Rest again after each event. A Tick that comes within the returned time is not mistaken for a pause of the process.
func (n *Node) Rest() uint64 {
	n.restsUntil = 0
	if n.m != nil && n.online() && !n.leaving && len(n.txns)+len(n.outcomes)+len(n.pending) == 0 && n.now >= n.pace.busyEnd {
		n.restsUntil = n.m.RestsUntil()
	}
	return n.restsUntil - min(n.now, n.restsUntil)
}
