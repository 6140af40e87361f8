package notify

// This file lets a node of release 0.7.0 work beside this one. Its Answer has no Life.

// takeAnswerWithoutLife assumes that a node which has lost this one's channels was restarted; mu is held.
func (r *Relay) takeAnswerWithoutLife(p *peer, c *Channels, a Answer) {
	if a.Version != c.Version {
		r.writeOff(p)
	}
}
