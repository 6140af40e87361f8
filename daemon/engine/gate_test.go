package engine

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
)

func testGate(t *testing.T) (*gate, *[]coordinator.Event) {
	t.Helper()
	var events []coordinator.Event
	g := newGate(1, func(ev coordinator.Event) { events = append(events, ev) }, metrics.New(), newLease(newClock(), 50*time.Millisecond), 50*time.Millisecond, time.Second)
	return g, &events
}

func TestGateNumbersInOrderAndBoundsWhatIsInFlight(t *testing.T) {
	g, events := testGate(t)
	g.allow(coordinator.OpenGate{Gen: 3, First: 10, Below: 100, Limit: 2})
	a, err := g.Permit(t.Context(), 7)
	require.NoError(t, err)
	b, err := g.Permit(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, mtm.GID{Origin: 1, Gen: 3, Seq: 10}, a)
	require.Equal(t, uint64(11), b.Seq)
	require.Equal(t, coordinator.Permitted{GID: a, Age: 7}, (*events)[0])

	_, err = g.Permit(t.Context(), 0)
	require.ErrorContains(t, err, "53400", "a third must wait, and say why it gave up")

	g.Prepared(a, nil, false)
	g.reply(coordinator.Reply{GID: a})
	g.release()
	require.Nil(t, g.Wait(t.Context(), mtm.GID{Origin: 1, Gen: 3, Seq: 99}).Err, "unknown transactions do not hang")
	_, err = g.Permit(t.Context(), 0)
	require.NoError(t, err)
}

func TestClosedGateWaitsForThoseWhoPrepare(t *testing.T) {
	g, events := testGate(t)
	g.allow(coordinator.OpenGate{Gen: 1, First: 1, Below: 100, Limit: 9})
	a, err := g.Permit(t.Context(), 0)
	require.NoError(t, err)
	g.forbid(coordinator.CloseGate{Reason: mtm.NotOnline(mtm.StatusIsolated, "Nodes {2} are out of reach."), Seq: 4})
	require.NotContains(t, *events, coordinator.GateClosed{Next: 2, Seq: 4})
	g.Prepared(a, mtm.Conflict("x"), false)
	require.Contains(t, *events, coordinator.GateClosed{Next: 2, Seq: 4})
	_, err = g.Permit(t.Context(), 0)
	require.ErrorContains(t, err, "57P03")
}

// TestWhoWaitsAsTheNodeStopsIsToldSo: and not that he cancelled.
func TestWhoWaitsAsTheNodeStopsIsToldSo(t *testing.T) {
	g, _ := testGate(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(ErrStopping)
	_, err := g.Permit(ctx, 0)
	require.ErrorIs(t, err, ErrStopping)
	require.ErrorIs(t, g.Admit(ctx, true), ErrStopping)
}

func TestOutcomeReachesWhoWaits(t *testing.T) {
	g, _ := testGate(t)
	g.allow(coordinator.OpenGate{Gen: 1, First: 1, Below: 100, Limit: 9})
	a, err := g.Permit(t.Context(), 0)
	require.NoError(t, err)
	g.Prepared(a, nil, false)
	done := make(chan *mtm.Error)
	go func() { done <- g.Wait(context.Background(), a) }()
	g.reply(coordinator.Reply{GID: a, Err: mtm.Conflict("lost")})
	require.Equal(t, mtm.CodeSerialization, (<-done).Code)
}

// TestALongCommitIsWaitedFor: resolve_timeout is about a node that has lost the cluster.
func TestALongCommitIsWaitedFor(t *testing.T) {
	g, _ := testGate(t)
	g.resolve = time.Millisecond
	g.allow(coordinator.OpenGate{Gen: 1, First: 1, Below: 100, Limit: 9})
	a, err := g.Permit(t.Context(), 0)
	require.NoError(t, err)
	g.Prepared(a, nil, false)
	g.lease.extend(g.lease.clock.now() + uint64(time.Hour.Milliseconds()))
	done := make(chan *mtm.Error, 1)
	go func() { done <- g.Wait(context.Background(), a) }()
	select {
	case e := <-done:
		require.Fail(t, "not waited for", "%v", e)
	case <-time.After(20 * g.resolve):
	}
	g.lease.extend(0)
	require.Equal(t, mtm.CodeOutcomeUnknown, (<-done).Code)
}

func TestSlowCommitIsExplained(t *testing.T) {
	g, _ := testGate(t)
	var text bytes.Buffer
	g.log = slog.New(slog.NewTextHandler(&text, nil))
	g.allow(coordinator.OpenGate{Gen: 1, First: 1, Below: 100, Limit: 9})
	for _, c := range []struct {
		least, took time.Duration
		told        bool
	}{{time.Hour, 0, false}, {0, time.Hour, false}, {time.Hour, time.Hour, true}} {
		g.slow = c.least
		gid, err := g.Permit(t.Context(), 0)
		require.NoError(t, err)
		g.waiting[gid].asked = time.Now().Add(-c.took)
		g.Prepared(gid, nil, false)
		g.heard(gid, 3)
		g.heard(gid, 2)
		g.mark(gid, "votes")
		g.mark(gid, "commit_here")
		g.reply(coordinator.Reply{GID: gid})
		require.Nil(t, g.Wait(t.Context(), gid))
		if !c.told {
			require.Empty(t, text.String())
			continue
		}
		require.Regexp(t, `slow commit" gid=`+gid.String()+` took=1h0m[\d.]+s permit=[\d.]+m?s prepare=[\d.]+m?s votes="[\d.]+m?s \(node 2\)" commit_here=[\d.]+m?s\n`, text.String())
	}
}

func TestWhoWaitsWhenTheDaemonFailsIsToldOfAShutdown(t *testing.T) {
	g := newGate(1, nil, metrics.New(), newLease(newClock(), time.Hour), time.Hour, time.Hour)
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("an older copy"))
	_, err := g.Permit(ctx, 0)
	require.ErrorContains(t, err, "SQLSTATE 57P01")
	require.ErrorContains(t, g.Admit(ctx, false), "SQLSTATE 57P01")
}

// A gate that is kept still gives no permit, until it is released or too long has passed.
func TestStillGateGivesNoPermit(t *testing.T) {
	g := newGate(1, func(coordinator.Event) {}, metrics.New(), newLease(newClock(), time.Minute), time.Minute, time.Minute)
	g.allow(coordinator.OpenGate{Gen: 1, First: 1, Below: 100, Limit: 10})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := g.Permit(ctx, 0)
	require.NoError(t, err)
	_, err = g.still(ctx, time.Millisecond)
	require.ErrorContains(t, err, "in progress")
	permitted := make(chan error, 1)
	permit := func() {
		_, err := g.Permit(ctx, 0)
		permitted <- err
	}
	permit() // it was given up
	require.NoError(t, <-permitted)
	go func() { g.release(); g.release() }()
	release, err := g.still(ctx, time.Minute)
	require.NoError(t, err)
	go permit()
	select {
	case <-permitted:
		t.Fatal("a permit was given")
	case <-time.After(20 * time.Millisecond): // what is tested: that nothing happens
	}
	require.True(t, release())
	require.NoError(t, <-permitted)
	require.False(t, release())
	g.release()
	release, err = g.still(ctx, time.Millisecond)
	require.NoError(t, err)
	permit() // when the time is over
	require.NoError(t, <-permitted)
	require.False(t, release())
}
