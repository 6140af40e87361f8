package gateway

import (
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
)

// lossBurst is how many lost conflicts a node logs at once. After those, it logs one in a second.
const lossBurst = 10

// lossLimit bounds the rate of the log's lines about lost conflicts.
type lossLimit struct {
	lines      *rate.Limiter
	suppressed atomic.Int64 // since the last line
}

func newLossLimit() *lossLimit {
	return &lossLimit{lines: rate.NewLimiter(rate.Every(time.Second), lossBurst)}
}

// admit reports whether a loss at the time now gets a line, and then how many have got none since the last line.
func (l *lossLimit) admit(now time.Time) (suppressed int64, admitted bool) {
	if !l.lines.AllowN(now, 1) {
		l.suppressed.Add(1)
		return 0, false
	}
	return l.suppressed.Swap(0), true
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
