package gateway

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

var errQuarantined = &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "quarantined", Detail: "It is cut off."}

func startWithQuarantine(t *testing.T) (*harness, *atomic.Pointer[mtm.Error]) {
	var refusal atomic.Pointer[mtm.Error]
	h := startGraceful(t, 0, func(c *Config) { c.Quarantined = func(bool) *mtm.Error { return refusal.Load() } })
	return h, &refusal
}

func TestAQuarantineRefusesAllButOperators(t *testing.T) {
	h, refusal := startWithQuarantine(t)
	reader, writer, slow := h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", "")
	require.NoError(t, execIn(writer)("begin; insert into t values (1)"))
	holder := h.connectAs(t, "on_call", "mtm_admin")
	require.NoError(t, execIn(holder)("select pg_advisory_lock(95)"))
	read := later(slow, "select pg_advisory_lock(95), * from (values (1)) v left join t on true")
	require.Eventually(t, func() bool { return h.direct(t, "select count(*) from pg_locks where objid = 95 and not granted") == 1 }, time.Minute, time.Millisecond)

	refusal.Store(errQuarantined)
	require.Equal(t, "57P03", code(execIn(reader)("select from t")))
	require.Equal(t, "57P03", code(execIn(writer)("commit")))
	require.NoError(t, execIn(holder)("select pg_advisory_unlock(95)"))
	require.Equal(t, "57P03", code(<-read), "the answer of a statement that began before")
	_, err := pgx.Connect(bg, h.url("pooled"))
	require.Equal(t, "57P03", code(err))
	requireEnded(t, h.connectAs(t, "pooled", "mtm_admin"))

	verifier := h.connectAs(t, "pooled", "mtmctl%20verify")
	require.NoError(t, execIn(verifier)("select from t"))
	require.Equal(t, "57P03", code(execIn(verifier)("insert into t values (2)")))
	require.Zero(t, h.direct(t, "select count(*) from t"))
	h.EndQuarantined()
	require.NoError(t, execIn(verifier)("select from t"))
	require.NoError(t, execIn(holder)("select from pg_class"))

	refusal.Store(nil)
	require.NoError(t, execIn(h.connectAs(t, "pooled", ""))("insert into t values (3)"))
}

func TestAQuarantineEndsSessions(t *testing.T) {
	h, refusal := startWithQuarantine(t)
	idle, block, running, committing := h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", ""), h.connectAs(t, "pooled", "")
	require.NoError(t, execIn(block)("begin; insert into t values (1)"))
	slept := later(running, "select pg_sleep(600)")
	hold, waits := make(chan struct{}), make(chan mtm.GID, 1)
	h.fake.mu.Lock()
	h.fake.hold, h.fake.waits = hold, waits
	h.fake.mu.Unlock()
	committed := later(committing, "insert into t values (2)")
	<-waits

	refusal.Store(errQuarantined)
	h.EndQuarantined()
	require.Equal(t, "57P03", code(<-slept))
	requireEnded(t, idle)
	requireEnded(t, block)
	close(hold)
	require.NoError(t, <-committed, "a commit in progress gets its answer")
	requireEnded(t, committing)
	require.Equal(t, 2, h.direct(t, "select sum(id) from t"))
}
