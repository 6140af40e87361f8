package executor

import (
	"errors"
	"sync/atomic"

	"mtm"
)

// Job is one payload to run and prepare.
type Job struct {
	GID       mtm.GID
	Payload   mtm.Payload
	Source    Source // not nil: the payload is still being written, and this gives its rows
	Refusable bool   // it cannot be committed anywhere yet
	Cancelled atomic.Bool
	Preparing bool // PREPARE TRANSACTION was sent; only the worker looks
	User      bool // … of what a user prepared; only the worker looks

	Readers *DirectReaders // of its database; nil: nobody asks
	Unread  bool           // there were none when it was prepared; only the worker looks
}

func (j *Job) IsCancelled() bool { return j.Cancelled.Load() }

var ErrCancelled = errors.New("cancelled")

// RecoverJob is one transaction that a donor sent, with its position.
type RecoverJob struct {
	GID     mtm.GID
	At      uint64
	Payload mtm.Payload
}
