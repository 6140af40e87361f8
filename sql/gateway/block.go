package gateway

import (
	"context"
	"math/rand/v2"
	"strconv"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/plan"
)

// waitForLock keeps a backend inside a statement while its session waits in the gateway, so that it can be cancelled and is not timed out as idle. It
// waits for the advisory lock $1, a random key that the gateway holds meanwhile.
var waitForLock = plan.Declare("pass_lock", "SELECT mtm.advisory_pass($1::pg_catalog.int8, NULL::pg_catalog.int4, true)")

var mayWaitForLock = plan.Declare("may_pass_lock",
	"SELECT pg_catalog.has_function_privilege('pg_catalog.pg_advisory_xact_lock_shared(pg_catalog.int8)', 'EXECUTE')")

// Block is for a session that waits in the gateway, for example for a cluster-wide lock. It keeps the backend inside a statement until ctx ends, so
// that pg_cancel_backend() works and idle timeouts do not fire. The statement waits for an advisory lock that the gateway's own connection holds.
// Without that connection, or if the session's role may not take advisory locks, Block only runs a short query, which resets the idle timeouts.
func (c jobConn) Block(ctx context.Context) *mtm.Error {
	may, e := c.Ask(mayWaitForLock)
	if e != nil || may != "t" {
		return plan.Bare(e)
	}
	key := rand.Int64()
	if unlock, err := c.d.db.signals.Lock(ctx, key); err == nil {
		defer unlock()
		defer context.AfterFunc(ctx, unlock)()
		_, e = c.Ask(waitForLock.With(strconv.FormatInt(key, 10)))
	}
	return plan.Bare(e)
}
