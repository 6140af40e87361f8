package pgmonitor

import (
	"errors"
	"sync/atomic"
)

// outage is why PostgreSQL cannot be used.
type outage struct{ cause atomic.Pointer[error] }

// set begins an outage, or ends it with nil.
func (o *outage) set(cause error) {
	if cause == nil {
		o.cause.Store(nil)
		return
	}
	o.cause.Store(&cause)
}

// update replaces the cause of an outage that has begun: a server that was shutting down may be starting by now.
func (o *outage) update(cause error) {
	if cause != nil && o.cause.Load() != nil {
		o.set(cause)
	}
}

// suspended begins an outage with the error that pgWatch suspends the node with.
func (o *outage) suspended(why error) {
	if cause := errors.Unwrap(why); cause != nil {
		why = cause
	}
	o.set(why)
}

// Outage is why this node of a cluster cannot use its PostgreSQL; nil: it can. It may be called before Verify.
func (mon *Monitor) Outage() error {
	if cause := mon.outage.cause.Load(); cause != nil {
		return *cause
	}
	return nil
}
