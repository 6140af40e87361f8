package gateway

import (
	"context"
	"math/rand/v2"
	"strconv"

	"mtm"
	"mtm/sql/gateway/internal/plan"
)

// passLock waits for an advisory lock, and does not keep it. If it is cancelled just when it gets the lock, the session is left with a shared
// one that nobody else asks for.
var passLock = plan.Declare("pass_lock", "SELECT CASE WHEN pg_catalog.pg_advisory_lock_shared($1::pg_catalog.int8) IS NOT NULL "+
	"THEN pg_catalog.pg_advisory_unlock_shared($1::pg_catalog.int8) END")

var mayPassLock = plan.Declare("may_pass_lock", "SELECT pg_catalog.has_function_privilege('pg_catalog.pg_advisory_lock_shared(pg_catalog.int8)', 'EXECUTE') "+
	"AND pg_catalog.has_function_privilege('pg_catalog.pg_advisory_unlock_shared(pg_catalog.int8)', 'EXECUTE')")

// Block has the session wait for a lock of the gateway's own connection. Without that connection, or if the session's role may not take
// advisory locks, it only keeps the session from idling.
func (c jobConn) Block(ctx context.Context) *mtm.Error {
	may, e := c.Ask(mayPassLock)
	if e != nil || may != "t" {
		return plan.Bare(e)
	}
	key := rand.Int64()
	if unlock, err := c.d.db.signals.Lock(ctx, key); err == nil {
		defer unlock()
		defer context.AfterFunc(ctx, unlock)()
		_, e = c.Ask(passLock.With(strconv.FormatInt(key, 10)))
	}
	return plan.Bare(e)
}
