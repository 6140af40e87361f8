package pgpool

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	placeLimit = 10 * time.Second     // for the wait for a place
	placePoll  = 5 * time.Millisecond // pgconn tells the end of each session by a channel of its own
)

// ErrFull is in the error of a session that has waited in vain for a place. It says nothing about PostgreSQL.
var ErrFull = errors.New("all that mtmd shares among its tasks are in use")

// places are those of one database that are taken. The zero value has none.
type places struct {
	mu    sync.Mutex
	taken []*place
}

// place is taken until its session has ended, or could not be opened.
type place struct {
	owner  int             // the id of the Use that has it reserved, or anybody
	closed <-chan struct{} // nil while the session is being opened
}

const anybody = -1

// take waits for a place. It gives nil for a session that needs none.
func (ps *places) take(ctx context.Context, u Use) (*place, error) {
	ctx, cancel := context.WithTimeout(ctx, placeLimit)
	defer cancel()
	for {
		if p := ps.try(u); p != nil || u.outside {
			return p, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("no session for %s: %w: %w", u.App, ErrFull, ctx.Err())
		case <-time.After(placePoll):
		}
	}
}

func (ps *places) try(u Use) *place {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.taken = slices.DeleteFunc(ps.taken, func(p *place) bool { return isClosed(p.closed) })
	count := map[int]int{}
	for _, p := range ps.taken {
		count[p.owner]++
	}
	p := &place{owner: u.id}
	if count[u.id] >= u.reserved {
		if p.owner = anybody; u.outside || count[anybody] >= sharedPlaces() {
			return nil
		}
	}
	ps.taken = append(ps.taken, p)
	return p
}

// keep keeps p until closed is closed; nil: it is given back now. p may be nil.
func (ps *places) keep(p *place, closed <-chan struct{}) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if closed == nil {
		ps.taken = slices.DeleteFunc(ps.taken, func(q *place) bool { return q == p })
	} else if p != nil {
		p.closed = closed
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// IsOpen reports whether a session for u is open in one of the places that u has reserved.
func IsOpen(u Use) (open bool) {
	pools.Range(func(_, stored any) bool {
		ps := stored.(*places)
		ps.mu.Lock()
		defer ps.mu.Unlock()
		open = slices.ContainsFunc(ps.taken, func(p *place) bool { return p.owner == u.id && p.closed != nil && !isClosed(p.closed) })
		return !open
	})
	return open
}
