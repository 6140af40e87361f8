package executor

import (
	"errors"
	"sync/atomic"

	"mtm"
)

// Job is one remote transaction whose payload is to be applied and prepared on this node.
type Job struct {
	GID       mtm.GID
	Payload   mtm.Payload
	Source    Source // Source, if not nil, supplies the rows of a payload that is still being written.
	Refusable bool   // Refusable is set if the transaction cannot be committed on any node yet.
	Cancelled atomic.Bool
	Preparing bool // Preparing is set once PREPARE TRANSACTION has been sent. Only the worker's goroutine uses it.
	User      bool // User is set once a user's own two-phase transaction in the payload may be prepared. Only the worker's goroutine uses it.

	Readers *DirectReaders // Readers detects readers that bypass the gateway. If it is nil, no check is made.
	Unread  bool           // Unread is set if Readers found no reader at PREPARE. Only the worker's goroutine uses it.
}

func (j *Job) IsCancelled() bool { return j.Cancelled.Load() }

var ErrCancelled = errors.New("cancelled")

// RecoverJob is one committed transaction that a donor sent to a node that is catching up. At is its position in the recovery.
type RecoverJob struct {
	GID     mtm.GID
	At      uint64
	Payload mtm.Payload
}
