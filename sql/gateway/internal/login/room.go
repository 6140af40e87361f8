package login

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/sql/gateway/internal/own"
)

// mtmd opens most of its PostgreSQL sessions on demand, and commits on all nodes wait for them. Therefore clients may not take the last of
// max_connections. The connections in use are counted by a query, because only PostgreSQL knows those that bypass the gateway, and mtmd's own.
const roomSQL = `SELECT current_setting('max_connections')::int,
	(SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'), (` + operatorSQL + `)`

// room holds max_connections (limit) and the number of client backends (used) at the time of a login. used includes that login, so concurrent logins
// cannot overlook each other. operator is set if the client's role is a superuser or a member of mtm_admin.
type room struct {
	limit, used int
	operator    bool
}

func (r room) kept() int { return pgpool.KeptFree(r.limit) }

// refusal returns an error if the login would use a connection that is kept free for mtmd. Operators may use half of those connections, or all
// of them if their application_name is AdminName (claimsAdmin).
func (r room) refusal(claimsAdmin bool) *mtm.Error {
	kept := r.kept()
	if r.operator {
		kept /= 2
	}
	if r.limit-r.used >= kept || r.operator && claimsAdmin {
		return nil
	}
	e := *errTooManyClients
	e.Detail = fmt.Sprintf("The last %d of max_connections = %d are kept for replication.", kept, r.limit)
	return &e
}

// loginBudget is a number of logins that may skip the check for free connections. The check is costly, because roomSQL copies the state of every
// session.
type loginBudget struct {
	mu    sync.Mutex
	left  int
	until time.Time
}

// renew refills the budget of logins that may skip the costly count of PostgreSQL's connections: half of those that r shows free for clients, valid
// for one second. The other half is a margin for direct connections and for mtmd.
func (s *loginBudget) renew(r room, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left, s.until = (r.limit-r.used-r.kept())/2, now.Add(time.Second)
}

func (s *loginBudget) take(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left--
	return s.left >= 0 && now.Before(s.until)
}

// checkRoom refuses an authenticated client that would leave mtmd too few PostgreSQL connections. If the lookup fails, the client is admitted.
func (g *Gate) checkRoom(a *Login) *mtm.Error {
	if a.Mode == Physical || a.Logical { // a replication connection counts against max_wal_senders instead
		return nil
	}
	if g.loginBudget.take(time.Now()) {
		return nil
	}
	r, err := own.LookUp(g.Own, func(ctx context.Context, conn *pgx.Conn) (r room, err error) {
		if err = conn.QueryRow(ctx, roomSQL, a.who.User, AdminName).Scan(&r.limit, &r.used, &r.operator); err == nil {
			g.loginBudget.renew(r, time.Now())
		}
		return r, err
	})
	if err != nil {
		return nil
	}
	if r.limit-r.used < r.kept() {
		r.used -= g.Shed(r.kept() - (r.limit - r.used))
	}
	return r.refusal(a.ClaimsAdmin)
}
