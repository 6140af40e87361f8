package scrub

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"mtm/admin"
	"mtm/internal/network/remote"
	"mtm/proto/mtmpb"
)

const (
	stateKey = "scrub"

	// firstAfter is for how long a new cluster is left alone. Its first minutes are often spent on a restore.
	firstAfter = time.Hour
)

// state is never changed: a change is a copy with a higher version.
func (s *Scrubber) state() *mtmpb.ScrubState { return s.stored.Load() }

func (s *Scrubber) load() error {
	stored := &mtmpb.ScrubState{}
	data, err := s.cfg.Store.Get(stateKey)
	if err == nil {
		err = remote.Unmarshal(data, stored)
	}
	if err != nil {
		return fmt.Errorf("read the state of the scrub from the journal: %w", err)
	}
	s.stored.Store(&mtmpb.ScrubState{Orders: cmp.Or(stored.GetOrders(), &mtmpb.ScrubOrders{}), Progress: cmp.Or(stored.GetProgress(), &mtmpb.ScrubProgress{})})
	return nil
}

// merge stores those parts of other that are later than the stored ones.
func (s *Scrubber) merge(other *mtmpb.ScrubState) error {
	s.storing.Lock()
	defer s.storing.Unlock()
	old := s.state()
	if old == nil {
		return admin.ErrNotRunning
	}
	next := &mtmpb.ScrubState{Orders: later(old.GetOrders(), other.GetOrders()), Progress: later(old.GetProgress(), other.GetProgress())}
	if next.GetOrders() == old.GetOrders() && next.GetProgress() == old.GetProgress() {
		return nil
	}
	data, err := remote.Marshal(next)
	if err == nil {
		err = s.cfg.Store.Put(stateKey, data)
	}
	if err == nil {
		s.stored.Store(next)
	}
	return err
}

type versioned interface {
	proto.Message
	GetVersion() uint64
}

// later gives all nodes the same choice, also between two of one version.
func later[M versioned](ours, theirs M) M {
	encoded := func(m M) string {
		data, _ := remote.Marshal(m) // it has been decoded or stored
		return string(data)
	}
	if theirs.GetVersion() > ours.GetVersion() || theirs.GetVersion() == ours.GetVersion() && encoded(theirs) > encoded(ours) {
		return theirs
	}
	return ours
}

// changed gives the orders after an operator's change.
func changed(old *mtmpb.ScrubOrders, change *mtmpb.ScrubChange) *mtmpb.ScrubOrders {
	orders := proto.CloneOf(old)
	orders.Version++
	orders.Percent, orders.EverySeconds = cmp.Or(change.Percent, orders.Percent), cmp.Or(change.EverySeconds, orders.EverySeconds)
	if change.Paused != nil {
		orders.Paused = change.GetPaused()
	}
	if change.GetStart() {
		orders.Starts++
	}
	return orders
}

// isDue reports whether there is work at the time now.
func isDue(state *mtmpb.ScrubState, now time.Time) bool {
	orders, progress := state.GetOrders(), state.GetProgress()
	every := time.Duration(admin.ScrubOf(state).EverySeconds) * time.Second
	switch {
	case orders.GetPaused():
		return false
	case progress.GetRunning(), orders.GetStarts() != progress.GetStarts():
		return true
	case progress.GetBegan() == 0:
		return now.Sub(time.Unix(progress.GetSince(), 0)) >= min(firstAfter, every)
	}
	return now.Sub(time.Unix(progress.GetBegan(), 0)).Abs() >= every // the clock may have been far ahead
}
