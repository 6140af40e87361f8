package pgmonitor

import (
	"context"
	"time"

	"mtm/internal/base/pgpool"
	"mtm/internal/base/retry"
	"mtm/internal/node/localpg"
	"mtm/internal/node/logkey"
	"mtm/logrep"
)

// loginEvery is how often a login is tried while logins work. Each costs PostgreSQL a process.
const loginEvery = 10 * time.Second

var taskLogin = retry.Task{Failure: "mtmd cannot log in to PostgreSQL, so the node stops when it needs a new session", Hint: localpg.LoginHint}

// tryLogins finds out that PostgreSQL would refuse a new session, while the old ones still work. It runs until ctx ends.
func (mon *Monitor) tryLogins(ctx context.Context) error {
	for pause := loginEvery; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
		conn, err := mon.cfg.Connect(ctx, pgpool.Login)
		if pause = loginEvery; err == nil {
			_ = conn.Close(ctx) // only a goodbye can fail
			taskLogin.Succeeded(mon.cfg.Log)
		} else if !passes(err) {
			pause = time.Second
			taskLogin.FailedAs(mon.cfg.Log, logrep.Severity(err), logkey.Error, err)
		}
	}
}
