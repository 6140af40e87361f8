package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"mtm/admin/overview"
	"mtm/proto/mtmpb"
)

// The pace of the scrub, unless an operator has chosen another.
const (
	scrubPercent = 3
	scrubEvery   = 7 * 24 * time.Hour
)

const maxScrubEvery = 366 * 24 * time.Hour

// Scrub is the client for the calls that nodes make during a turn of the scrub.
func (c *Conn) Scrub() mtmpb.ScrubClient { return mtmpb.NewScrubClient(c.conn) }

// ChangeScrub has the node change the orders of the scrub on all members. An empty change only reads.
func (c *Conn) ChangeScrub(ctx context.Context, change *mtmpb.ScrubChange) (overview.Scrub, error) {
	state, err := c.Scrub().ChangeScrub(ctx, change)
	return ScrubOf(state), c.explain(err)
}

// ExchangeScrub gives the node a state of the scrub, and returns the node's.
func (c *Conn) ExchangeScrub(ctx context.Context, state *mtmpb.ScrubState) (*mtmpb.ScrubState, error) {
	theirs, err := c.Scrub().ExchangeScrub(ctx, state)
	return theirs, c.explain(err)
}

// CheckScrubChange fails for a pace that cannot be kept.
func CheckScrubChange(change *mtmpb.ScrubChange) error {
	if change.Percent != nil && (change.GetPercent() < 1 || change.GetPercent() > 100) {
		return errors.New("--percent must be from 1 to 100")
	}
	if every := change.GetEverySeconds(); every < 0 || every > int64(maxScrubEvery.Seconds()) {
		return errors.New("--every must be from 0s to 8784h, which is a year")
	}
	return nil
}

// ScrubOf describes a state of the scrub.
func ScrubOf(state *mtmpb.ScrubState) overview.Scrub {
	orders, progress := state.GetOrders(), state.GetProgress()
	s := overview.Scrub{State: overview.ScrubIdle, Percent: scrubPercent, EverySeconds: int64(scrubEvery.Seconds())}
	s.Skipped = slices.Compact(slices.Sorted(slices.Values(slices.Concat(progress.GetLastSkipped(), progress.GetSkipped()))))
	if orders != nil && orders.Percent != nil {
		s.Percent = int(orders.GetPercent())
	}
	if orders != nil && orders.EverySeconds != nil {
		s.EverySeconds = orders.GetEverySeconds()
	}
	if progress.GetRunning() {
		s.Done = progress.GetDone()
	}
	if orders.GetPaused() {
		s.State = overview.ScrubPaused
	} else if progress.GetRunning() || orders.GetStarts() != progress.GetStarts() {
		s.State = overview.ScrubRunning
	}
	if progress.GetEnded() != 0 {
		s.LastPass = time.Unix(progress.GetEnded(), 0).UTC()
	}
	if progress.GetSince() != 0 {
		s.Since = time.Unix(progress.GetSince(), 0).UTC()
	}
	return s
}
