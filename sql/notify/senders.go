package notify

import (
	"context"
	"time"
)

// This file is the sender's half of the promise to listeners. A node is idle while no client can notify on it, and all that its clients have
// notified has arrived. It tells that to the nodes that listen, so that they keep their listeners when it stops. It takes the word back before
// its next client runs anything, and reports each gap: a channel on which it has lost notifications, or may have.

// phase says whether clients can notify on this node.
type phase uint8

const (
	idle   phase = iota
	waking       // a client waits in Enter
	active       // a client has entered, and not all of its notifications need have been queued
)

// clients are the sessions between Enter and its leave.
type clients struct {
	phase   phase
	open    int
	entered uint64 // counts all calls of Enter
	vacant  bool   // none was open at the last look, so the node may become idle
}

// Enter precedes the first statement of a session that could notify, and leave follows the session's end. On an idle node, Enter waits up to
// enterWait until the node listens for all members in reach, and they know that it is not idle.
func (r *Relay) Enter() (leave func()) {
	r.mu.Lock()
	c := &r.clients
	c.open++
	c.entered++
	wakes := c.phase != active
	if wakes {
		c.phase = waking
	}
	r.mu.Unlock()
	if wakes {
		r.wake()
	}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		c.open--
		if c.open == 0 && r.stopping {
			r.changed.tell()
		}
	}
}

func (r *Relay) wake() {
	r.meet()
	ctx, cancel := context.WithTimeout(context.Background(), enterWait)
	defer cancel()
	_ = await(ctx, &r.mu, &r.changed, func() bool { return r.clients.phase == active || r.isAwake() }) // a node that was late learns of its gaps
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.clients.phase != active && r.effect < r.aim {
		r.gapInAll()
		r.deaf = true
	}
	r.clients.phase = active
	r.changed.tell()
}

// isAwake reports whether the wait of Enter is over; mu is held.
func (r *Relay) isAwake() bool {
	for _, p := range r.peers {
		if r.awaits(p) && (p.life == 0 || r.misleads(p)) {
			return false
		}
	}
	return r.effect >= r.aim
}

// misleads reports whether a node that listens may wrongly take this one for idle; mu is held.
func (r *Relay) misleads(p *peer) bool {
	return p.toldIdle && r.clients.phase != idle && len(p.channels) > 0
}

// isIdleFor reports whether nothing will follow the batches that p was sent; mu is held.
func (r *Relay) isIdleFor(p *peer) bool { return r.clients.phase == idle && len(p.marks) == 0 }

// hasNews reports whether a batch is due for p, even an empty one. A node without listeners is not woken for that. mu is held.
func (r *Relay) hasNews(p *peer) bool {
	if p.life == 0 {
		return false
	}
	return p.sending != nil || len(p.marks)+len(p.gaps) > 0 || len(p.channels) > 0 && p.toldIdle != r.isIdleFor(p)
}

// gap notes a loss on a channel for each node that listens to it; mu is held.
func (r *Relay) gap(channel string) {
	for _, p := range r.peers {
		if p != nil && p.channels[channel] {
			p.gap(channel)
		}
	}
	r.changed.tell()
}

// gapInAll is gap for all channels.
func (r *Relay) gapInAll() {
	for _, p := range r.peers {
		if p != nil {
			p.gapInAll()
		}
	}
	r.changed.tell()
}

func (p *peer) gap(channel string) {
	if len(p.gaps) < MaxChannels { // more cannot have listeners
		p.gaps[channel] = true
	}
}

func (p *peer) gapInAll() {
	for channel := range p.channels {
		p.gap(channel)
	}
}

// Lose says that a transaction has committed on all nodes, but has lost any notifications that it had. It does not block.
func (r *Relay) Lose() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gapInAll()
	r.missAll()
}

// settleWhenVacant makes the node idle after its last client has left, until ctx ends.
func (r *Relay) settleWhenVacant(ctx context.Context) error {
	for {
		if err := await(ctx, &r.mu, &r.changed, func() bool { return r.clients.vacant }); err != nil {
			return err
		}
		if err := r.settle(ctx); err != nil {
			return err
		}
	}
}

// settle queues all that clients have notified, and then makes the node idle, unless a client has entered. Only ctx makes it fail.
func (r *Relay) settle(ctx context.Context) error {
	r.mu.Lock()
	c := &r.clients
	entered, due := c.entered, c.open == 0 && c.phase == active
	c.vacant = false
	listens := len(r.union) > 0
	r.mu.Unlock()
	if !due {
		return nil
	}
	if listens {
		if err := r.haveSaid(ctx, nil); err != nil {
			return err
		}
	}
	return await(ctx, &r.mu, &r.changed, func() bool {
		if c.entered != entered {
			return true
		}
		if len(r.heard)+r.passing > 0 {
			return false
		}
		c.phase = idle
		r.changed.tell()
		return true
	})
}

// takeLeave gives the last clients time to leave, and their notifications to arrive, before Run ends.
func (r *Relay) takeLeave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveWait)
	defer cancel()
	r.setStopping(true)
	defer r.setStopping(false)
	if await(ctx, &r.mu, &r.changed, func() bool { return r.clients.open == 0 || len(r.union) == 0 }) != nil || r.settle(ctx) != nil {
		return
	}
	_ = await(ctx, &r.mu, &r.changed, func() bool { // a node that is not told ends its listeners
		for _, p := range r.peers {
			if p != nil && p.gone.IsZero() && r.hasNews(p) {
				return false
			}
		}
		return true
	})
}

func (r *Relay) setStopping(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopping = on
}

// The bounds of this file's waits.
const (
	enterWait = 2 * time.Second
	leaveWait = time.Second
)
