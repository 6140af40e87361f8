package gateway

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
)

// graceful is a node whose sessions have a grace period. It can also be the Founder of one that has no cluster yet.
type graceful struct {
	Commits
	api.Founder
	grace       time.Duration
	clusterless atomic.Bool
}

func (g *graceful) OutageGrace() time.Duration { return g.grace }
func (g *graceful) Clusterless() bool          { return g.clusterless.Load() }

func startGraceful(t *testing.T, grace time.Duration, change ...func(*Config)) *harness {
	h := start(t, append(change, func(c *Config) { c.Commits = &graceful{Commits: c.Commits, grace: grace} })...)
	fresh(t, h)
	h.run(t, `do $$ begin
		if to_regrole('mtm_admin') is null then create role mtm_admin; end if;
		if to_regrole('pooled') is null then create role pooled login; create role on_call login in role mtm_admin; end if;
		end $$; grant all on t to pooled`, "select")
	return h
}

func (h *harness) connectAs(t *testing.T, user, application string) *pgx.Conn {
	conn, err := pgx.Connect(bg, h.url(user)+"&application_name="+application)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close(bg) })
	return conn
}

// cutOff returns when the gateway has noticed the outage.
func (h *harness) cutOff(t *testing.T) {
	h.fake.setRefuse(mtm.NotOnline(mtm.StatusIsolated, "It is cut off."))
	require.Eventually(t, func() bool { return h.outage.Load() != nil }, time.Minute, time.Millisecond)
}

// requireEnded waits for the end of a session whose client sends nothing.
func requireEnded(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	var fatal *pgconn.PgError
	require.ErrorAs(t, conn.PgConn().WaitForNotification(ctx), &fatal)
	require.Equal(t, []string{"FATAL", "57P03", "It is cut off."}, []string{fatal.Severity, fatal.Code, fatal.Detail})
}

func TestAnOutageEndsSessions(t *testing.T) {
	h := startGraceful(t, time.Millisecond)
	idle, block, running, committing := h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", "")
	operator, impostor := h.connectAs(t, "on_call", "mtm_admin"), h.connectAs(t, "pooled", "mtm_admin")
	require.NoError(t, execIn(operator)("select"))
	require.NoError(t, execIn(block)("begin; insert into t values (1)"))
	slept := later(running, "select pg_sleep(600)")
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_stat_activity where usename = 'pooled' and wait_event = 'PgSleep'") == 1
	}, time.Minute, time.Millisecond)
	hold, waits := make(chan struct{}), make(chan mtm.GID, 1)
	h.fake.mu.Lock()
	h.fake.hold, h.fake.waits = hold, waits
	h.fake.mu.Unlock()
	committed := later(committing, "insert into t values (2)")
	<-waits

	h.cutOff(t)
	require.Equal(t, "57P03", code(<-slept))
	require.True(t, running.IsClosed())
	for _, conn := range []*pgx.Conn{idle, block, impostor, h.connectAs(t, "pooled", "mtm_admin")} {
		requireEnded(t, conn)
	}
	require.NoError(t, execIn(operator)("select from pg_class"))

	close(hold)
	require.NoError(t, <-committed, "a commit in progress gets its answer")
	requireEnded(t, committing)
	require.Equal(t, 2, h.direct(t, "select sum(id) from t"))
}

func TestAnOutageWithinTheGraceEndsNoSession(t *testing.T) {
	h := startGraceful(t, time.Hour)
	conn := h.connectAs(t, "pooled", "")
	require.NoError(t, execIn(conn)("begin; insert into t values (1)"))
	h.cutOff(t)
	h.driverOf(h.onlyPID(t)).endIfOverdue()
	h.fake.setRefuse(nil)
	require.Eventually(t, func() bool { return h.outage.Load() == nil }, time.Minute, time.Millisecond)
	require.NoError(t, execIn(conn)("commit"))
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
}

// The test moves the times back, instead of waiting.
func TestStatusCallsRenewTheGraceUntilASessionUsesData(t *testing.T) {
	h := startGraceful(t, time.Hour)
	h.cutOff(t)
	require.Eventually(t, func() bool {
		last := h.outage.Load()
		old := *last
		old.began = old.began.Add(-2 * time.Hour)
		h.outage.Store(&old)
		return !last.began.After(time.Now().Add(-time.Hour))
	}, time.Minute, time.Millisecond)
	conn := h.connectAs(t, "pooled", "mtm_admin")
	d := h.driverOf(h.onlyPID(t))
	askAndWait := func() {
		require.NoError(t, execIn(conn)("select mtm.state()"))
		d.mu.Lock()
		d.features.grace.renewed = d.features.grace.renewed.Add(-40 * time.Minute)
		d.mu.Unlock()
		d.endIfOverdue()
	}
	askAndWait()
	askAndWait()
	require.Equal(t, "57P03", code(execIn(conn)("select from t")))
	require.False(t, conn.IsClosed())
	askAndWait()
	requireEnded(t, conn)
}

// A superuser may take any time to type mtm.init_cluster().
func TestANodeWithoutAClusterHasNoOutage(t *testing.T) {
	node := &graceful{Commits: &fakeCommits{refuse: mtm.NotOnline(mtm.StatusDisabled, "")}}
	s := &Server{conf: Config{Founder: node, DatabaseConfig: DatabaseConfig{Commits: node}}}
	require.NotNil(t, s.nextOutage(bg, time.Second))
	node.clusterless.Store(true)
	require.Nil(t, s.nextOutage(bg, time.Second))
}
