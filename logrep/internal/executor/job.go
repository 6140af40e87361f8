package executor

import (
	"errors"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/logrep/nodestate"
)

// Job is one remote transaction whose payload is to be applied and prepared on this node.
type Job struct {
	GID       mtm.GID
	Payload   mtm.Payload
	Source    Source // Source, if not nil, supplies the rows of a transaction that still runs on its own node, as they arrive.
	Refusable bool   // Refusable is set if no node can have committed the transaction yet, so this node may still reject it.
	Cancelled atomic.Bool
	Preparing bool // Preparing is set once PREPARE TRANSACTION has been sent. Only the worker's goroutine uses it.
	// User is set once a client's replicated PREPARE TRANSACTION may have run here. That leaves a second prepared transaction, which outlives GID,
	// and must be rolled back if applying GID fails. Only the worker's goroutine uses the field.
	User bool

	// Readers, if not nil, checks for direct connections to PostgreSQL. If there are any, the commit must wait for this node's COMMIT PREPARED.
	Readers *DirectReaders
	// Unread is set if, at PREPARE, clients could read the database only through mtm's proxy. The proxy can delay reads until the commit, so the
	// committing client may not have to wait for this node's COMMIT PREPARED. Only the worker's goroutine uses the field.
	Unread bool

	code atomic.Pointer[nodestate.UserCode] // see mayRun
	ddl  atomic.Bool                        // see Defines
}

func (j *Job) IsCancelled() bool { return j.Cancelled.Load() }

var ErrCancelled = errors.New("cancelled")

// RecoverJob is one committed transaction that this node missed, as another node sent it. At is its position in the stream of missed transactions,
// and is stored with the commit to record how far this node has caught up.
type RecoverJob struct {
	GID     mtm.GID
	At      uint64
	Payload mtm.Payload
}
