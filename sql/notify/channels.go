package notify

import (
	"cmp"
	"context"
	"fmt"

	"mtm/internal/mtm"
)

// own is what this node's clients listen to.
type own struct {
	holders  map[string]int    // sessions
	since    map[string]uint64 // the version with which it came
	answered map[string]bool   // a Listen has returned, so a client relies on it
	version  uint64            // grows with each change
	log      []change          // the latest changes; the last one made version
}

type change struct {
	name string
	add  bool
}

// logLength is how many changes are remembered: who has an older version is told everything.
const logLength = 1024

func newOwn() own {
	return own{holders: map[string]int{}, since: map[string]uint64{}, answered: map[string]bool{}, version: 1}
}

func (o *own) note(name string, add bool) {
	o.version++
	if add {
		o.since[name] = o.version
	} else {
		delete(o.since, name)
		delete(o.answered, name)
	}
	if len(o.log) == 2*logLength {
		o.log = append(o.log[:0], o.log[logLength:]...)
	}
	o.log = append(o.log, change{name, add})
}

// from is what changed since version known.
func (o *own) from(known uint64) *Channels {
	c := &Channels{Base: known, Version: o.version}
	if known == 0 || known > o.version || o.version-known > uint64(len(o.log)) {
		c.Base = 0
		for name := range o.since {
			c.Add = append(c.Add, []byte(name))
		}
		return c
	}
	last := map[string]bool{}
	for _, ch := range o.log[uint64(len(o.log))-(o.version-known):] {
		last[ch.name] = ch.add
	}
	for name, add := range last {
		if add {
			c.Add = append(c.Add, []byte(name))
		} else {
			c.Drop = append(c.Drop, []byte(name))
		}
	}
	return c
}

// Listen says that a client is about to LISTEN. It returns when what another member in reach commits from now on will come here,
// or after listenWait. nil is undone by one Unlisten; an error is for the client.
func (r *Relay) Listen(ctx context.Context, channel string) *mtm.Error {
	if checkName([]byte(channel)) != nil {
		return nil // PostgreSQL has its own word about that
	}
	r.meet()
	r.mu.Lock()
	if r.own.holders[channel] == 0 {
		if len(r.own.holders) >= MaxChannels {
			r.mu.Unlock()
			return &mtm.Error{
				Code: "53400", Msg: fmt.Sprintf("too many channels: the clients of this node already listen on %d", MaxChannels),
				Hint: "UNLISTEN unused channels, or distinguish notifications by payload instead of by channel.",
			}
		}
		r.own.note(channel, true)
		r.changed.tell()
	}
	r.own.holders[channel]++
	version := r.own.since[channel]
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, listenWait)
	defer cancel()
	err := await(ctx, &r.mu, &r.changed, func() bool {
		for _, p := range r.peers {
			if r.awaits(p) && p.known < version {
				return false
			}
		}
		return true
	})
	if err != nil {
		r.cfg.Log.Warn("not all reachable nodes have acknowledged LISTEN yet", keyChannel, channel, keyError, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.own.answered[channel] = true
	return nil
}

// Unlisten takes one Listen back.
func (r *Relay) Unlisten(channel string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch r.own.holders[channel]--; {
	case r.own.holders[channel] > 0:
		return
	case r.own.since[channel] != 0:
		r.own.note(channel, false)
		r.changed.tell()
	}
	delete(r.own.holders, channel)
}

// tellChannels keeps a node informed of what this one's clients listen to.
func (r *Relay) tellChannels(ctx context.Context, p *peer) {
	for {
		if r.up(ctx, p, func() bool { return p.again || p.known != r.own.version }) != nil {
			return
		}
		r.mu.Lock()
		p.again = false
		c := r.own.from(p.known)
		r.mu.Unlock()
		a, err := r.cfg.Call(ctx, p.id, Message{From: r.cfg.Node, Life: r.cfg.Life, Channels: c})
		r.mu.Lock()
		if err != nil {
			p.again = true
			p.fails++
		} else {
			r.takeAnswer(p, c, a)
		}
		r.changed.tell()
		r.mu.Unlock()
		if err != nil {
			r.cfg.Log.Debug("could not send the channel list to a node", keyNode, p.id, keyError, err)
			rest(ctx, retryAfter)
		}
	}
}

// takeAnswer takes p's answer to c; mu is held.
func (r *Relay) takeAnswer(p *peer, c *Channels, a Answer) {
	p.fails = 0
	if a.Life == 0 {
		r.takeAnswerWithoutLife(p, c, a)
	} else {
		r.meetLife(p, a.Life)
	}
	if a.Version != c.Version { // it has lost them
		p.known, p.again = 0, true
		return
	}
	if a.Late {
		r.missSince(p.known, c.Version)
	}
	p.known = c.Version
}

// receiveChannels takes what another node's clients listen to, and answers when the session listens too.
func (r *Relay) receiveChannels(ctx context.Context, from mtm.NodeID, life uint64, c *Channels) (Answer, error) {
	r.mu.Lock()
	if len(r.stale) > maxStale {
		r.mu.Unlock()
		return Answer{}, fmt.Errorf("notifications: node %d has too many pending channel changes", r.cfg.Node)
	}
	p := r.peer(from)
	switch {
	case p.life == life && c.Version <= p.version: // repeated
	case c.Base == 0:
		r.forgetOf(p, life)
		r.take(p, c)
	case p.life != life || c.Base != p.version:
		r.mu.Unlock()
		return Answer{Life: r.cfg.Life}, nil
	default:
		r.take(p, c)
	}
	if len(p.channels) > MaxChannels {
		r.forget(p)
		r.mu.Unlock()
		return Answer{}, fmt.Errorf("notifications: more than %d channels", MaxChannels)
	}
	answer, aim := Answer{Version: p.version, Life: r.cfg.Life, Late: p.late}, r.aim
	r.changed.tell()
	r.mu.Unlock()
	if err := await(ctx, &r.mu, &r.changed, func() bool { return r.effect >= aim && !r.misleads(p) }); err != nil {
		return Answer{}, fmt.Errorf("notifications: node %d cannot listen at the moment: %w", r.cfg.Node, err)
	}
	return answer, nil
}

// forgetOf prepares for all of p's channels anew; mu is held. What waits for clients of an earlier life is nobody's.
func (r *Relay) forgetOf(p *peer, life uint64) {
	if cmp.Or(p.life, p.forgotten) != life {
		p.queue, p.marks, p.bytes, p.toldIdle = nil, nil, 0, false
		clear(p.gaps)
	}
	for name := range p.channels {
		r.want(name, -1)
	}
	p.life, p.channels = life, map[string]bool{}
}

// take applies a change; mu is held.
func (r *Relay) take(p *peer, c *Channels) {
	p.version, p.late = c.Version, r.clients.phase == active && r.cfg.Serves()
	for _, name := range c.Drop {
		if p.channels[string(name)] {
			delete(p.channels, string(name))
			delete(p.gaps, string(name))
			r.want(string(name), -1)
		}
	}
	for _, name := range c.Add {
		if !p.channels[string(name)] {
			p.channels[string(name)] = true
			r.want(string(name), 1)
		}
	}
}

// want counts the nodes whose clients listen to a channel; mu is held.
func (r *Relay) want(name string, by int) {
	r.union[name] += by
	if r.union[name] == 0 {
		delete(r.union, name)
	}
	if r.live {
		r.stale[name] = true
	}
	r.aim++
	r.wakeSession()
}
