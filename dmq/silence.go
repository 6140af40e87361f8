package dmq

import (
	"sync"
	"time"
)

// silence notices that a peer is silent. While this process itself stood still (its machine was paused, or had other things to do) it
// could hear nobody: such a time counts for one step, and what came meanwhile is read before the next.
type silence struct {
	step time.Duration
	over func()

	mu     sync.Mutex
	timer  *time.Timer
	passed int // steps without a word
	ended  bool
}

const silenceSteps = 7

// newSilence calls over, once, when heard was not called for limit.
func newSilence(limit time.Duration, over func()) *silence {
	s := &silence{step: limit / silenceSteps, over: over}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(s.step, s.pass)
	return s
}

func (s *silence) pass() {
	if s.isOver() {
		s.over()
	}
}

func (s *silence) isOver() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return false
	}
	s.passed++
	s.ended = s.passed == silenceSteps
	if !s.ended {
		s.timer.Reset(s.step)
	}
	return s.ended
}

func (s *silence) heard() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.passed, s.timer = 0, postpone(s.timer, s.step, s.pass)
	}
}

func (s *silence) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.timer.Stop()
}

// postpone replaces t, which may be nil, by a timer that calls f after d. Timer.Reset would still wake an idle process at the old time.
func postpone(t *time.Timer, d time.Duration, f func()) *time.Timer {
	if t != nil {
		t.Stop()
	}
	return time.AfterFunc(d, f)
}
