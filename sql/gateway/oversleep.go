package gateway

import (
	"context"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/session"
)

// wakeful is check, which may have the session nap in PostgreSQL, with a bound on that.
func (d *driver) wakeful(check func() *mtm.Error) func() *mtm.Error {
	return func() *mtm.Error {
		napping, over := context.WithCancel(context.Background())
		defer over()
		defer time.AfterFunc(patience.Overdue, func() { d.wake(napping) }).Stop()
		return check()
	}
}

// wake makes the nap fail, unless it ends by itself.
func (d *driver) wake(napping context.Context) {
	for napping.Err() == nil {
		if e := patience.Overslept(d.db.signals, d.login.Key.PID); e != nil {
			d.input(bystander, func(s *session.Session) {
				if napping.Err() == nil {
					s.Fail(e)
				}
			})
		}
		select {
		case <-napping.Done():
		case <-time.After(patience.Overdue):
		}
	}
}
