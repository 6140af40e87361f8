package login

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm"
	"mtm/sql/gateway/internal/own"
)

// mtmd opens most of its sessions on demand, and commits on all nodes wait for them. So no client gets the last of PostgreSQL's connections.
// PostgreSQL does the counting: it also knows the direct connections, and those that mtmd has now.
const (
	maxKeptFree   = 40 // the apply workers and finishers of two databases
	keptFreeShare = 6  // of max_connections, at most one in so many
)

const roomSQL = `SELECT current_setting('max_connections')::int,
	(SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'), (` + operatorSQL + `)`

// room is what PostgreSQL says of its connections at a login. used includes that login, so concurrent ones cannot overlook each other.
type room struct {
	limit, used int
	operator    bool
}

func (r room) kept() int { return min(maxKeptFree, r.limit/keptFreeShare) }

// refusal lets operators have half of what is kept free, and all of it with the application_name AdminName.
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

// spare is a number of logins that need not ask, because roomSQL copies the state of every session.
type spare struct {
	mu    sync.Mutex
	left  int
	until time.Time
}

// renew gives away half of the room that clients had, for a second. The other half is for direct connections and for mtmd.
func (s *spare) renew(r room, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left, s.until = (r.limit-r.used-r.kept())/2, now.Add(time.Second)
}

func (s *spare) take(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left--
	return s.left >= 0 && now.Before(s.until)
}

// checkRoom refuses an authenticated client that would leave mtmd too few connections. If that cannot be found out, the client gets in.
func (g *Gate) checkRoom(a *Login) *mtm.Error {
	if a.Mode == Physical || a.Logical { // it counts against max_wal_senders
		return nil
	}
	if g.spare.take(time.Now()) {
		return nil
	}
	r, err := own.LookUp(g.Own, func(ctx context.Context, conn *pgx.Conn) (r room, err error) {
		if err = conn.QueryRow(ctx, roomSQL, a.who.User, AdminName).Scan(&r.limit, &r.used, &r.operator); err == nil {
			g.spare.renew(r, time.Now())
		}
		return r, err
	})
	if err == nil {
		return r.refusal(a.ClaimsAdmin)
	}
	return nil
}
