package pgmonitor

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"mtm/daemon/localpg"
	"mtm/internal/pg/pgpool"
	"mtm/internal/process/logkey"
	"mtm/internal/process/retry"
	"mtm/logrep"
)

// This file finds out that PostgreSQL takes no login, while its open sessions still work. That is so once no test has got in for loginPatience.
// A server that is full counts as working: its clients would only fill the next one.

const (
	// loginEvery is the pause between two tests. Each costs PostgreSQL a process, and one that fails a line of its log. Package generations
	// waits longer than this for other nodes to report the same fault.
	loginEvery    = 5 * time.Second
	loginRetry    = time.Second // takes its place between a first failure and the verdict
	loginPatience = 8 * time.Second

	// loginLimitMax bounds the timeout of a test. That begins as loginPatience, and doubles with each test that gets no answer, because a
	// backend that waits for a lock stays when it is given up.
	loginLimitMax = 5 * time.Minute
	// lastChance is how long a test may take when the verdict is due. So a single backend that hangs brings none.
	lastChance = time.Second
)

var taskLogin = retry.Task{Failure: "mtmd cannot log in to PostgreSQL, so the node stops when it needs a new session", Hint: localpg.LoginHint}

var errNoAnswer = errors.New("a login gets no answer")

// loginTest tries logins. One goroutine runs it.
type loginTest struct {
	try     func(context.Context) error
	away    func() bool // PostgreSQL is unavailable, which is reported by itself
	tell    func(failing bool)
	log     *slog.Logger
	verdict *atomic.Pointer[error] // why PostgreSQL takes no login; nil: it does

	since time.Time // when the first of the failed tests began; zero: the last one got in
}

// Run tests until ctx ends.
func (l *loginTest) Run(ctx context.Context) error {
	defer l.judge(nil)
	for pause, limit := loginEvery, loginPatience; ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
		err := l.test(ctx, limit)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if pause = l.note(err); errors.Is(err, errNoAnswer) {
			pause, limit = 0, min(2*limit, loginLimitMax)
		} else {
			limit = loginPatience
		}
	}
}

// test tries one login. It does not wait for its end to give a verdict that is due.
func (l *loginTest) test(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if l.since.IsZero() {
		l.since = time.Now()
	}
	judged := make(chan struct{})
	overdue := time.AfterFunc(max(time.Until(l.since.Add(loginPatience)), 0)+lastChance, func() {
		defer close(judged)
		if !l.away() {
			l.judge(errNoAnswer)
		}
	})
	err := l.try(ctx)
	if !overdue.Stop() {
		<-judged
	}
	if err != nil && ctx.Err() != nil {
		return errNoAnswer
	}
	return err
}

// note takes the result of a test, and returns the pause before the next.
func (l *loginTest) note(err error) time.Duration {
	if err == nil {
		taskLogin.Succeeded(l.log)
	} else {
		taskLogin.FailedAs(l.log, logrep.Severity(err), logkey.Error, err)
	}
	switch {
	case err == nil || pgpool.SQLState(err) == codeFull || l.away():
		l.since = time.Time{}
		l.judge(nil)
	case errors.Is(err, errNoAnswer): // the next test gives the verdict
	case time.Since(l.since) < loginPatience:
		return loginRetry
	default:
		l.judge(err)
	}
	return loginEvery
}

func (l *loginTest) judge(why error) {
	var verdict *error
	if why != nil {
		verdict = &why
	}
	if was := l.verdict.Swap(verdict); (was == nil) != (why == nil) {
		l.tell(why != nil)
	}
}

// The SQLSTATEs of a refused login that are told apart.
const (
	codeFull     = "53300"
	codePassword = "28P01"
)
