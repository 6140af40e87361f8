package gateway

import (
	"sync/atomic"
	"time"

	"mtm"
)

// commitPhase says how far the distributed commit of the session's transaction has come.
type commitPhase uint8

const (
	commitIdle      commitPhase = iota
	commitPermitted             // the session has a permit; a statement may still run before PREPARE TRANSACTION
	commitPreparing             // PREPARE TRANSACTION is on its way, and what precedes it is done
	commitWaiting               // the transaction is prepared or held open, and the session waits for its outcome
)

// commitState is the distributed commit that is under way. Only the client's goroutine changes phase and gid, so it may read them without a lock.
type commitState struct {
	// session.mu guards these.
	phase       commitPhase
	gid         mtm.GID   // zero in commitIdle
	permittedAt time.Time // when the permit was given
	held        heldTransaction
	owner       lockOwner
	lastGID     mtm.GID // of the last transaction that committed

	fills atomic.Bool // the COMMIT of the held transaction runs a cursor's query, which the client may cancel

	// These belong to the client's goroutine.
	called   []string // block.called of the block that is being prepared
	heldLast bool     // the last commit was one without a PREPARE
	cursors  bool     // the held transaction has declared a cursor WITH HOLD
	warned   bool     // the client was told what SERIALIZABLE covers
	serial   serialState
}

// heldTransaction is a transaction that is held open instead of being prepared (open.go). Its zero value is none.
type heldTransaction struct {
	gid    mtm.GID
	xid    uint64
	orders []Order // not carried out yet
}

// permit enters commitPermitted.
func (c *commitState) permit(gid mtm.GID) {
	c.phase, c.gid, c.permittedAt = commitPermitted, gid, time.Now()
}

// hasPermit reports whether the session has a permit, and does not wait for the outcome yet.
func (c *commitState) hasPermit() bool {
	return c.phase == commitPermitted || c.phase == commitPreparing
}

// awaited is the transaction whose outcome the session waits for; zero if there is none.
func (c *commitState) awaited() mtm.GID {
	if c.phase != commitWaiting {
		return mtm.GID{}
	}
	return c.gid
}

// end returns to commitIdle, and gives the transaction that was being committed, if any.
func (c *commitState) end() mtm.GID {
	gid := c.gid
	c.phase, c.gid = commitIdle, mtm.GID{}
	return gid
}
