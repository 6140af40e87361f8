package membership

import (
	"context"
	"errors"
	"sync"
	"time"

	"mtm/internal/process/durable"
	"mtm/internal/process/retry"
)

// This file keeps a rehearsal from filling a disk of a node that may be serving clients.

const (
	// A row takes room again in indexes, in sorts and in the WAL, so a rehearsal loads rows of only this part of the free space.
	rowsShare = 6
	// It is stopped when this part of the free space remains.
	reserveShare = 4
	// blindBudget is the size of the rows that it loads if mtmd may not look at PostgreSQL's directories.
	blindBudget = 1 << 30
	roomEvery   = 100 * time.Millisecond
)

var errNoRoom = errors.New("the disk is filling up")

// room has the free bytes, by directory, from before a rehearsal.
type room map[string]int64

// measure leaves out a directory that mtmd may not look at.
func measure(dirs []string) room {
	r := room{}
	for _, dir := range dirs {
		if free, size, _ := durable.Space(dir); size > 0 {
			r[dir] = free
		}
	}
	return r
}

// budget is the size of the rows that one database may load.
func (r room) budget() int64 {
	if len(r) == 0 {
		return blindBudget
	}
	least := int64(1) << 62
	for _, free := range r {
		least = min(least, free)
	}
	return least / rowsShare
}

// guard runs f, and ends it with errNoRoom when a disk is down to its reserve.
func (r room) guard(ctx context.Context, f func(context.Context) error) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	watching.Go(func() {
		for retry.Pause(ctx, roomEvery) == nil {
			for dir, before := range r {
				if free, _, err := durable.Space(dir); err == nil && free < before/reserveShare {
					stop(errNoRoom)
				}
			}
		}
	})
	err := f(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errNoRoom) {
		return errNoRoom
	}
	return err
}
