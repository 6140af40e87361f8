package advisory

import (
	"fmt"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/own"
)

// overdue is after how long an answer that was not read is looked at.
const overdue = 2 * time.Second

// overslept gives the error for a session that has not read its answer, if its process still sleeps. pg_sleep goes by the time of day, so setting
// the clock back prolongs it by as much. All nodes would wait that long for the locks that the session is granted meanwhile.
func overslept(conn *own.Conn, pid int32) *mtm.Error {
	sleeps, _ := conn.Holds(fmt.Sprintf("SELECT EXISTS (SELECT FROM pg_stat_get_activity(%d) WHERE wait_event = 'PgSleep')", pid))
	if !sleeps { // or PostgreSQL does not answer; the caller looks again
		return nil
	}
	return mtm.Conflict("The session did not wake up from its wait for a lock. The server's clock may have been set back.")
}
