package gateway

import (
	"sync"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

// A node logs at most lossLines lost conflicts in each lossPeriod.
const (
	lossLines  = 10
	lossPeriod = 10 * time.Second
)

// lossLimit bounds the rate of the log's lines about lost conflicts. The zero value is ready to use.
type lossLimit struct {
	mu         sync.Mutex
	ends       time.Time // of the period
	lines      int       // in the period
	suppressed int       // since the last line
}

// admit reports whether a loss at the time now gets a line, and then how many have got none since the last line.
func (l *lossLimit) admit(now time.Time) (suppressed int, admitted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !now.Before(l.ends) {
		l.ends, l.lines = now.Add(lossPeriod), 0
	}
	if l.lines == lossLines {
		l.suppressed++
		return 0, false
	}
	l.lines++
	suppressed, l.suppressed = l.suppressed, 0
	return suppressed, true
}

// Lost implements session.Env. The line has names only: an error's DETAIL and a statement may quote values.
func (f *features) Lost(loss mtm.Loss) {
	srv, l := f.d.srv, f.d.login
	suppressed, admitted := srv.losses.admit(time.Now())
	if !admitted {
		return
	}
	attrs := []any{
		"sqlstate", mtm.CodeSerialization, "database", l.Database(), "role", l.Role(), logkey.PID, l.Key.PID, "table", loss.Table,
		"loser_node", int(srv.conf.Node), "winner_node", int(loss.Winner), "reason", string(loss.Reason),
	}
	if suppressed > 0 {
		attrs = append(attrs, "suppressed", suppressed)
	}
	srv.conf.Log.Info("a transaction lost a conflict", attrs...)
}
