package notify

import (
	"context"
	"maps"
	"slices"
	"time"

	"mtm/internal/mtm"
)

// This file is the receiver's half of the promise to listeners: it finds the channels on which they may have missed a notification. A node owes
// notifications from when it is a member until it says that it is idle (senders.go). If it restarts meanwhile, or is excluded and out of reach,
// nobody knows what it has lost.

// lostAfter is how long a node that owes must be out of reach to count as lost. One that stops has left the others before it has told them all.
const lostAfter = leaveWait + time.Second

// miss has the listeners of a channel ended; mu is held.
func (r *Relay) miss(channel string) {
	if r.own.answered[channel] {
		r.missed[channel] = true
		r.changed.tell()
	}
}

// missAll is miss for all channels.
func (r *Relay) missAll() {
	for channel := range r.own.answered {
		r.miss(channel)
	}
}

// missSince is miss for the channels that came after version known, and by version now.
func (r *Relay) missSince(known, now uint64) {
	for channel, since := range r.own.since {
		if known < since && since <= now {
			r.miss(channel)
		}
	}
}

// writeOff gives up what p owes; mu is held.
func (r *Relay) writeOff(p *peer) {
	if p.owes {
		p.owes = false
		r.missAll()
	}
}

// meetLife takes the life that a message or an answer of p names; mu is held. A node that has restarted needs the channels again.
func (r *Relay) meetLife(p *peer, life uint64) {
	if p.seenLife != 0 && p.seenLife != life {
		r.writeOff(p)
		p.idle, p.again = false, true
		r.changed.tell()
	}
	p.seenLife = life
}

// meetMembers follows who owes; mu is held. While this node is excluded, the others commit without waiting for what it listens to.
func (r *Relay) meetMembers(members mtm.NodeSet) {
	if !members.Has(r.cfg.Node) {
		r.missAll()
	}
	for _, p := range r.peers {
		switch {
		case p == nil:
		case members.Has(p.id):
			p.owes = !p.idle
		case len(r.own.answered) == 0: // nobody has listened to its clients
			p.owes = false
		case !p.gone.IsZero() && time.Since(p.gone) >= lostAfter:
			r.writeOff(p)
		}
	}
}

// reportMissed calls Config.Missed, until ctx ends.
func (r *Relay) reportMissed(ctx context.Context) error {
	for {
		if err := await(ctx, &r.mu, &r.changed, func() bool { return len(r.missed) > 0 }); err != nil {
			return err
		}
		r.mu.Lock()
		channels := slices.Sorted(maps.Keys(r.missed))
		clear(r.missed)
		r.mu.Unlock()
		r.cfg.Missed(channels)
	}
}
