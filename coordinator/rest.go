package coordinator

// Rest returns for how many milliseconds the idle node can do without the clock events (Tick) that drive its timers, or 0 if it needs them at
// the usual rate. Call Rest again after each event. The node normally takes a long gap between ticks for a stall of its process, but not a gap
// within the returned time.
func (n *Node) Rest() uint64 {
	n.restsUntil = 0
	if n.online() && !n.leaving && len(n.txns)+len(n.outcomes)+len(n.pending) == 0 && n.now >= n.pace.busyEnd {
		n.restsUntil = n.m.RestsUntil()
	}
	return n.restsUntil - min(n.now, n.restsUntil)
}
