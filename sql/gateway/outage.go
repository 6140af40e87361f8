package gateway

import (
	"context"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/process/retry"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/session"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// An outage is a time in which the node refuses reads. Pools keep a connection for as long as it is open and answers an empty ping, so a session
// of a replicated database ends when it has spent a grace period in an outage. It ends between two requests, after its running statement was
// aborted. A commit that cannot be aborted thus gets its answer first, and the final 57P03 never hides one. Operators' sessions stay.

// outageCheckInterval is how often the gateway looks for an outage, and so the most by which a grace period begins or ends late.
const outageCheckInterval = 250 * time.Millisecond

// outage describes the node's current outage. It is immutable.
type outage struct {
	began time.Time
	grace time.Duration
	cause *mtm.Error // the error that ends sessions
}

// watchOutages keeps s.outage up to date, and ends the sessions whose grace period is over. It returns when ctx ends.
func (s *Server) watchOutages(ctx context.Context) {
	if s.conf.Commits.OutageGrace() == 0 {
		return
	}
	_ = retry.Every(ctx, outageCheckInterval, func() {
		now := s.nextOutage(ctx, s.conf.Commits.OutageGrace())
		if s.outage.Store(now); now == nil {
			return
		}
		for _, o := range s.all() {
			if o.driver != nil {
				o.driver.endIfOverdue()
			}
		}
	})
}

// nextOutage returns the outage that has begun or goes on, or nil. A node that waits for its cluster to be created has none.
func (s *Server) nextOutage(ctx context.Context, grace time.Duration) *outage {
	if s.conf.Founder.Clusterless() {
		return nil
	}
	var next outage
	if last := s.outage.Load(); last != nil {
		if next = *last; s.serves() {
			return nil
		}
	} else if refusal := wire.AsError(s.conf.Commits.Admit(ctx, false)); refusal != nil && refusal.Code == mtm.CodeCannotConnect {
		// Admit has waited for a lapsed lease as a read does, so a slow change of membership is no outage.
		next = outage{began: time.Now(), grace: grace, cause: errOutage(refusal)}
	} else {
		return nil
	}
	if refusal := s.conf.Commits.Refused(); refusal != nil {
		next.cause = errOutage(refusal)
	}
	return &next
}

// serves reports, without waiting, whether the node would admit a read.
func (s *Server) serves() bool {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return s.conf.Commits.Admit(ended, false) == nil
}

func errOutage(refusal *mtm.Error) *mtm.Error {
	return &mtm.Error{
		Code: mtm.CodeCannotConnect, Msg: "terminating connection: " + refusal.Msg, Detail: refusal.Detail,
		Hint: "Connect to another node. A member of mtm_admin can stay connected with application_name=mtm_admin.",
	}
}

// endIfOverdue aborts the session's request and has the session end, if its grace period is over. It does not block.
func (d *driver) endIfOverdue() {
	d.input(bystander, func(s *session.Session) {
		if cause := d.features.overdue(); cause != nil {
			if !s.View().AtRest {
				s.Abort(session.Winner{Cause: cause})
			}
			s.Tick(d.client.busy)
		}
	})
}

// overdue returns the error that ends the session because its grace period is over, or nil. The caller holds the driver's mutex.
func (f *features) overdue() *mtm.Error {
	srv := f.d.srv
	o := srv.outage.Load()
	if o == nil || f.admin.Load() || min(time.Since(o.began), time.Since(f.grace.renewed)) < o.grace || srv.serves() {
		return nil
	}
	return o.cause
}

// sessionGrace lets a client watch a node's recovery. Its grace period begins no earlier than its login, and begins anew with each call of a status
// function. That ends with its first read or write: otherwise one monitor behind a pooler would keep the connection for all the pooler's clients.
type sessionGrace struct {
	renewed  time.Time
	usesData bool
}

func (g *sessionGrace) observe(st plan.Statement) {
	if g.usesData = g.usesData || st.Admits(); !g.usesData && st.Has(statement.OwnSchema) {
		g.renewed = time.Now()
	}
}
