package localpg

import (
	"sync"
	"time"
)

// pace lets connections to PostgreSQL that end for the same reason end one by one, for a while: when many PostgreSQL processes end at
// once, all others on the machine may wait for tens of milliseconds, those of other nodes too. The first ends when the other nodes commit again.
type pace struct {
	mu   sync.Mutex
	next time.Time // when the next one may end; zero: none has yet
}

const (
	paceLead = 150 * time.Millisecond // before the first
	paceStep = 25 * time.Millisecond  // one takes 4 to 17 ms of a processor
	paceMax  = time.Second            // nobody waits longer
)

// wait returns when the caller's turn has come.
func (p *pace) wait() {
	if d := p.turn(time.Now()); d > 0 {
		<-time.After(d)
	}
}

func (p *pace) turn(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next.IsZero() {
		p.next = now.Add(paceLead)
	}
	if p.next.Before(now) {
		p.next = now
	}
	d := p.next.Sub(now)
	if d >= paceMax {
		return paceMax
	}
	p.next = p.next.Add(paceStep)
	return d
}
