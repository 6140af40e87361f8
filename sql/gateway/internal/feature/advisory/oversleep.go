package advisory

import (
	"fmt"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/own"
)

// overdue is how long a backend may overlook the answer to its cluster-wide lock request before the gateway checks on it. The backend polls with
// pg_sleep, which oversleeps if the clock is set back.
const overdue = 2 * time.Second

// overslept returns an error if the backend pid is still in pg_sleep long after its request for a cluster-wide lock was answered. mtm's lock
// functions poll for the answer, and call pg_sleep in between. pg_sleep uses the wall clock, so setting the clock back prolongs the sleep by as much,
// and all nodes would wait that long for the granted lock.
func overslept(conn *own.Conn, pid int32) *mtm.Error {
	sleeps, _ := conn.Holds(fmt.Sprintf("SELECT EXISTS (SELECT FROM pg_stat_get_activity(%d) WHERE wait_event = 'PgSleep')", pid))
	if !sleeps { // also if the lookup in PostgreSQL has failed: the caller checks again later
		return nil
	}
	return mtm.Conflict("The session did not wake up from its wait for a lock. The server's clock may have been set back.")
}
