package gateway

import (
	"mtm/internal/mtm"
	"mtm/internal/process/contain"
	"mtm/sql/gateway/internal/session"
)

// A panic in a session's own code ends only that session. Its state machine may be half way through a step, so the driver replaces it by a closed
// one, and ends the session as if the connection to PostgreSQL had broken. What the session owes to the commit protocol is taken from the
// driver's own record of its calls.
//
// mtmd still exits if the panic has passed through a package that is not safe (package contain), which includes the cluster-wide locks. It also
// exits if the panic arises during a call of the commit protocol, in the session's teardown, or while the session holds a transaction open for
// the cluster's decision.

var errInternal = &mtm.Error{Code: "XX000", Msg: "terminating connection because of an " + contain.ErrPanic.Error()}

// commitStage is how far a session's commit has come, as the commit protocol knows it.
type commitStage uint8

const (
	noCommit  commitStage = iota
	permitted             // the protocol waits for Commits.Prepared
	reported              // it is prepared, and nobody has waited for its outcome
	heldOpen              // only the session can commit it
)

// commitRecord follows the calls of a session's commits. driver.mu guards it.
type commitRecord struct {
	stage commitStage
	gid   mtm.GID
	live  mtm.GID // the last transaction that may have committed
}

// callsProtocol reports whether c changes the state of the commit protocol.
func callsProtocol(c session.Call) bool {
	switch c.(type) {
	case session.Permit, session.Report, session.Held, session.Obeyed, session.Gone, session.Outcome:
		return true
	}
	return false
}

// begin precedes a call.
func (c *commitRecord) begin(call session.Call) {
	switch call := call.(type) {
	case session.Held:
		c.stage, c.live = heldOpen, call.GID
	case session.Report:
		if c.stage = noCommit; call.Err == nil {
			c.stage, c.live = reported, call.GID
		}
	case session.Outcome:
		c.stage = reported
	}
}

// end follows a call.
func (c *commitRecord) end(call session.Call, r session.Result) {
	switch call.(type) {
	case session.Permit:
		if r.Err == nil {
			c.stage, c.gid = permitted, r.GID
		}
	case session.Outcome:
		c.stage = noCommit
	}
}

// guarded runs f, and ends the session if f panics. The caller holds mu, as it does when f returns or panics.
func (d *driver) guarded(f func()) {
	if d.srv.guard.Session(f) {
		d.wreck()
	}
}

// wreck closes the session after a panic. The caller holds mu.
func (d *driver) wreck() {
	if d.commit.stage == heldOpen {
		contain.Critical(func() { panic("a session that holds a transaction open for its commit has panicked") })
	}
	if d.wrecked {
		return
	}
	e := errInternal
	if d.commit.stage == reported {
		e = mtm.Unknown(d.commit.gid, errInternal.Msg)
	}
	d.wrecked, d.session = true, d.session.Wreck(e, !d.piecewise)
	if d.stopWait != nil {
		d.stopWait()
	}
	contain.Critical(func() { d.carryOut(bystander) })
}

func (d *driver) isWrecked() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.wrecked
}

// settleCommit ends the commit that a panic has interrupted. No call of the session is in progress, and mu is not held.
func (d *driver) settleCommit() {
	switch c, commits := d.commit, d.db.conf.Commits; c.stage {
	case permitted:
		commits.Prepared(c.gid, errInternal, true)
	case reported:
		_ = commits.Wait(d.ctx, c.gid) // the client has its GID
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.commit.stage = noCommit
}

// wreckedStanding is the session's standing after a panic. Its cluster-wide locks must outlast its commit. The caller holds mu.
func (d *driver) wreckedStanding() session.Standing {
	st := session.Standing{LastLive: d.commit.live}
	if d.commit.stage != noCommit {
		st.Commit = d.commit.gid
	}
	return st
}
