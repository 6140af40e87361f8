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
	Source    Source // Source, if not nil, supplies the rows of a transaction that still runs on its own node, as they arrive.
	Refusable bool   // Refusable is set if no node can have committed the transaction yet, so this node may still reject it.
	Cancelled atomic.Bool
	Preparing bool // Preparing is set once PREPARE TRANSACTION has been sent. Only the worker's goroutine uses it.
	// User is set once this job may have prepared a client's own two-phase transaction, which must then be rolled back too if the job fails. Only the
	// worker's goroutine uses it.
	User bool

	// Readers detects sessions that could read the database without going through mtm's gateway. If it is nil, no check is made.
	Readers *DirectReaders
	// Unread is set if, when the transaction was prepared, nobody could read the database without going through mtm's gateway. The committing client
	// may then be spared the wait for this node's COMMIT PREPARED. Only the goroutine that applies the transaction uses the field.
	Unread bool
}

func (j *Job) IsCancelled() bool { return j.Cancelled.Load() }

var ErrCancelled = errors.New("cancelled")

// RecoverJob is one committed transaction that a donor sent to a node that is catching up. At is its position in the recovery.
type RecoverJob struct {
	GID     mtm.GID
	At      uint64
	Payload mtm.Payload
}
