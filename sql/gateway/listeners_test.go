package gateway

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

func startWithChannels(t *testing.T) (*harness, *fakeChannels) {
	f := newFakeChannels()
	return start(t, func(c *Config) { c.Channels = f }), f
}

func TestOnlyTheListenersOfAMissedChannelEnd(t *testing.T) {
	h, f := startWithChannels(t)
	missed, other := h.connect(t, pgx.QueryExecModeSimpleProtocol), h.connect(t, pgx.QueryExecModeCacheStatement)
	mustExec(t, missed)("do $$ begin execute 'listen work'; end $$")
	f.has(t, "work")
	for _, sql := range []string{"begin", "do $$ begin execute 'listen news'; end $$", "commit"} {
		mustExec(t, other)(sql)
	}
	f.has(t, "news")
	require.Zero(t, h.EndListeners(&Database{}, []string{"work"}), "of another database")
	require.Equal(t, 1, h.EndListeners(nil, []string{"work", "none"}))
	require.Equal(t, "57P01", code(missed.PgConn().WaitForNotification(t.Context())))
	mustExec(t, other)("select")
}

// A listener that the node cannot subscribe would hear only its own node.
func TestAListenerThatCannotBeSubscribedEnds(t *testing.T) {
	h, f := startWithChannels(t)
	f.refuse = &mtm.Error{Code: "53400", Msg: "too many"}
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	err := execIn(conn)("do $$ begin execute 'listen work'; end $$")
	if err == nil { // the answer may precede the end
		err = conn.PgConn().WaitForNotification(t.Context())
	}
	require.Equal(t, "53400", code(err))
	require.True(t, conn.IsClosed())
}

func TestANotifierIsAnnouncedAndAdmitted(t *testing.T) {
	h, f := startWithChannels(t)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	mustExec(t, conn)("listen work")
	require.Zero(t, f.entered.Load())
	mustExec(t, conn)("notify work")
	require.EqualValues(t, 1, f.entered.Load())
	h.fake.setRefuse(mtm.NotOnline(mtm.StatusIsolated, "It is cut off."))
	require.Equal(t, "57P03", code(execIn(conn)("notify work")))
	require.NoError(t, conn.Close(bg))
	require.Eventually(t, func() bool { return f.entered.Load() == 0 }, time.Minute, time.Millisecond)
}

// undecided is a cluster that commits a held-open transaction only after its session has lost it.
type undecided struct {
	Commits
	held chan struct{}
}

func (u undecided) Held(gid mtm.GID, _ uint64, _ func(api.Order)) {
	u.Prepared(gid, nil, false)
	close(u.held)
}

func (u undecided) Wait(context.Context, mtm.GID) *mtm.Error { return nil }

func TestAHeldOpenCommitThatLosesItsSessionLosesNotifications(t *testing.T) {
	f, held := &fakeChannels{held: map[string]int{}}, make(chan struct{})
	h := start(t, func(c *Config) { c.Channels, c.Commits = f, undecided{c.Commits, held} })
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	pid := conn.PgConn().PID()
	done := later(conn, "insert into t values (1); notify work")
	<-held
	require.Zero(t, f.losses.Load())
	h.direct(t, fmt.Sprintf("select pg_terminate_backend(%d)::int", pid))
	t.Log("the client got:", <-done)
	require.EqualValues(t, 1, f.losses.Load())
}
