package socket

import (
	"sync"
	"sync/atomic"
	"time"
)

// side is the reading or the writing half of a connection.
type side struct {
	mu   sync.Mutex    // held during a transfer
	wake chan struct{} // capacity 1: the transfer is to look again

	deadline sync.Mutex
	timer    *time.Timer
	due      time.Time
	expired  atomic.Bool
}

func (s *side) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

func (s *side) setDeadline(t time.Time) {
	s.deadline.Lock()
	defer s.deadline.Unlock()
	s.due = t
	s.expireIfDue()
}

// expireIfDue also sets the timer; deadline is held.
func (s *side) expireIfDue() {
	left := time.Until(s.due)
	s.expired.Store(!s.due.IsZero() && left <= 0)
	switch {
	case left > 0 && s.timer == nil:
		s.timer = time.AfterFunc(left, func() {
			s.deadline.Lock()
			defer s.deadline.Unlock()
			s.expireIfDue()
		})
	case left > 0:
		s.timer.Reset(left)
	case s.timer != nil:
		s.timer.Stop()
	}
	if s.expired.Load() {
		s.signal()
	}
}
