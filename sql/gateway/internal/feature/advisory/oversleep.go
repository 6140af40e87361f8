package advisory

import (
	"fmt"
	"time"
)

// overdue is how long a backend may overlook the answer to its cluster-wide lock request before the gateway wakes it.
const overdue = 2 * time.Second

// wakeBit turns a ticket into the key of the lock by which the gateway says that its cancel request only ends a sleep.
const wakeBit = 2

// wake ends the sleep of a backend that has not noticed the answer to r. mtm's lock functions call pg_sleep between two polls. That goes by
// the wall clock, so setting the clock back prolongs it by as much, and all nodes would wait that long for the granted lock. After a failure,
// the caller tries again later.
func (a *Feature) wake(r *lockRequest) {
	if r.wakes = r.wakes || a.Signals.postAnswer(r.ticket^wakeBit) == nil; r.wakes {
		_, _ = a.Signals.Conn.Holds(fmt.Sprintf("SELECT count(pg_cancel_backend(pid)) > 0 FROM pg_stat_get_activity(%d) WHERE wait_event = 'PgSleep'", a.PID))
	}
}
