package engine

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/coordinator"
	"mtm/coordinator/journal"
	"mtm/daemon/metrics"
	"mtm/internal/mtm"
)

// What the brain learns in the batch of events that brings a checkpoint about must survive it: a payload that was voted
// for, and then forgotten, is rolled back after a restart, though others commit it.
func TestCheckpointForgetsNothingOfItsBatch(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer j.Close()
	all := mtm.Nodes(1, 2, 3)
	cfg := coordinator.Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}}
	node := coordinator.New(cfg)
	node.Start(0, nil)
	mail := newMailbox()
	applied := make(chan mtm.GID, 1)
	h := hands{send: func(mtm.Message) {}, reply: func(coordinator.Reply) {}, mark: func(mtm.GID, string) {}, heard: func(mtm.GID, mtm.NodeID) {}}
	h.act = func(a coordinator.Action) {
		if a, ok := a.(coordinator.Apply); ok {
			applied <- a.GID
		}
	}
	l := newLoop(node, mail, j, h, metrics.New(), slog.New(slog.DiscardHandler), newClock())
	l.records.Store(checkpointEvery)
	gid := mtm.GID{Origin: 2, Gen: 1, Seq: 1}
	mail.post(coordinator.PeerUp{Node: 2, Incarnation: 1})
	mail.post(coordinator.Tick{Now: 1})
	mail.post(coordinator.Received{Message: mtm.Message{From: 2, To: 1, Body: mtm.Prepare{GID: gid, Payload: mtm.Payload{Data: []byte("x")}}}})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	require.Equal(t, gid, <-applied)
	written := func() bool { return l.records.Load() < checkpointEvery && !l.marking.Load() }
	require.Eventually(t, written, time.Minute, time.Millisecond, "no checkpoint was written")
	first := j.ReplayFrom()
	l.records.Store(checkpointEvery)
	mail.post(coordinator.Tick{Now: 2})
	require.Eventually(t, func() bool { return written() && j.ReplayFrom() > first }, time.Minute, time.Millisecond, "no other one was written")
	cancel()
	<-done

	again := coordinator.New(cfg)
	require.NoError(t, j.Replay(0, func(_ uint64, r mtm.Record) error { again.Replay(r); return nil }))
	require.Equal(t, "in progress", again.Outcome(gid), "what was voted for must be known after a restart")
	again.Start(0, []mtm.GID{gid})
	for _, a := range again.Ready().Do {
		require.NotEqual(t, coordinator.Finish{GID: gid}, a, "a transaction that this node voted for is rolled back")
	}
}

// What few records name may fill the disk: a checkpoint comes for them too, and after a restart at once.
func TestCheckpointIsDueByVolume(t *testing.T) {
	dir := t.TempDir()
	j, err := journal.Open(dir, journal.Options{})
	require.NoError(t, err)
	seq := uint64(0)
	load := func() {
		seq++
		gid := mtm.GID{Origin: 2, Gen: 1, Seq: seq}
		_, err := j.Append([]mtm.Record{mtm.RecPrepare{GID: gid, Payload: mtm.Payload{Spill: fmt.Sprintf("%032x", seq), Size: checkpointBytes}}, mtm.RecDecide{GID: gid}}, true)
		require.NoError(t, err)
	}
	load()
	require.NoError(t, j.Close())
	j, err = journal.Open(dir, journal.Options{})
	require.NoError(t, err)
	defer j.Close()
	all := mtm.Nodes(1, 2, 3)
	node := coordinator.New(coordinator.Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}})
	node.Start(0, nil)
	h := hands{send: func(mtm.Message) {}, reply: func(coordinator.Reply) {}, mark: func(mtm.GID, string) {}, heard: func(mtm.GID, mtm.NodeID) {}, act: func(coordinator.Action) {}}
	l := newLoop(node, newMailbox(), j, h, metrics.New(), slog.New(slog.DiscardHandler), newClock())
	var notes atomic.Int32
	l.awaitNote = func(_ context.Context, record uint64) error {
		assert.Equal(t, j.Last(), record, "the note covers the checkpoint")
		assert.GreaterOrEqual(t, j.Grown(), int64(checkpointBytes), "the checkpoint counts before PostgreSQL has noted it")
		notes.Add(1)
		return nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	first := uint64(0)
	moved := func() bool { return j.ReplayFrom() > max(first, 1) }
	require.Eventually(t, moved, time.Minute, time.Millisecond, "no checkpoint after the start")
	first = j.ReplayFrom()
	load()
	require.Eventually(t, moved, time.Minute, time.Millisecond, "no checkpoint under load")
	require.EqualValues(t, 2, notes.Load())
	cancel()
	<-done
}

// After a pause of the process the brain hears the time before anything that waited meanwhile, and whoever reads hears of
// the lease before anything that was decided leaves.
func TestTimeComesFirstAndTheLeaseBeforeAnythingIsSent(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer j.Close()
	all := mtm.Nodes(1, 2, 3)
	node := coordinator.New(coordinator.Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}, Incarnation: 1})
	node.Start(0, nil)
	mail := newMailbox()
	var told, tooEarly atomic.Bool
	sent := make(chan mtm.Message, 100)
	h := hands{reply: func(coordinator.Reply) {}, mark: func(mtm.GID, string) {}, heard: func(mtm.GID, mtm.NodeID) {}, act: func(coordinator.Action) {}}
	h.send = func(m mtm.Message) {
		if !told.Load() {
			tooEarly.Store(true)
		}
		sent <- m
	}
	c := newClock()
	c.zero -= 5e9 // five seconds of SIGSTOP
	l := newLoop(node, mail, j, h, metrics.New(), slog.New(slog.DiscardHandler), c)
	l.lease = func(uint64) { told.Store(true) }
	mail.post(coordinator.PeerUp{Node: 2, Incarnation: 1})
	mail.post(coordinator.Tick{Now: 40}) // of before the pause
	beat := mtm.Heartbeat{Sent: 7, Gen: mtm.Generation{Num: 1, Members: all, Configured: all}, Donors: all, LastOnline: 1, Connected: all}
	mail.post(coordinator.Received{Message: mtm.Message{From: 2, To: 1, Body: beat}})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	var acked, beaten bool
	for !acked || !beaten {
		switch b := (<-sent).Body.(type) {
		case mtm.HeartbeatAck:
			acked = b.Sent == 7
		case mtm.Heartbeat:
			require.GreaterOrEqual(t, b.Sent, uint64(5000), "a heartbeat with the time of before the pause")
			beaten = true
		}
	}
	cancel()
	<-done
	require.False(t, tooEarly.Load())
}

// What somebody is told of an outcome must survive the crash that comes right after.
func TestOutcomeIsToldWhenItIsDurable(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer j.Close()
	all := mtm.Nodes(1, 2, 3)
	cfg := coordinator.Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}}
	node := coordinator.New(cfg)
	node.Start(0, nil)
	h := hands{send: func(mtm.Message) {}, reply: func(coordinator.Reply) {}, mark: func(mtm.GID, string) {}, heard: func(mtm.GID, mtm.NodeID) {}, act: func(coordinator.Action) {}}
	l := newLoop(node, newMailbox(), j, h, metrics.New(), slog.New(slog.DiscardHandler), newClock())
	gid := mtm.GID{Origin: 2, Gen: 1, Seq: 1}
	from2 := func(b mtm.Body) coordinator.Event {
		return coordinator.Received{Message: mtm.Message{From: 2, To: 1, Body: b}}
	}
	ask := func() chan outcomeAnswer {
		q := outcomeQuestion{gid: gid, answer: make(chan outcomeAnswer, 1)}
		l.answers = append(l.answers, q.ask(node))
		require.NoError(t, l.hand(t.Context()))
		return q.answer
	}
	for _, ev := range []coordinator.Event{
		coordinator.PeerUp{Node: 2, Incarnation: 1}, from2(mtm.Prepare{GID: gid, Payload: mtm.Payload{Data: []byte("x")}}),
		coordinator.Applied{GID: gid}, from2(mtm.Accept{GID: gid, Ballot: mtm.Ballot{Node: 2}, Commit: true}),
	} {
		l.step(ev)
	}
	answer, again := ask(), ask()
	require.Empty(t, answer, "told before the journal has it")
	require.Empty(t, again, "told before the journal has it, with nothing new to persist")
	require.NoError(t, l.carry([]coordinator.Ready{<-l.ready, <-l.ready}))
	l.queued.Store(0)
	require.Equal(t, "committed", (<-answer).outcome)
	require.Equal(t, "committed", (<-again).outcome)
	require.Equal(t, "committed", (<-ask()).outcome, "with nothing queued it is told at once")
	restarted := coordinator.New(cfg)
	require.NoError(t, j.Replay(0, func(_ uint64, r mtm.Record) error { restarted.Replay(r); return nil }))
	require.Equal(t, "committed", restarted.Outcome(gid))
}

// What is queued ahead of a record that needs a sync leaves before that sync; what is queued behind it may rest on it, and waits.
func TestOnlyLaterOutputWaitsForASync(t *testing.T) {
	j, err := journal.Open(t.TempDir(), journal.Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, j.Close()) }()
	var durable []uint64 // at each send
	h := hands{send: func(mtm.Message) { durable = append(durable, j.Durable()) }}
	l := newLoop(nil, newMailbox(), j, h, metrics.New(), slog.New(slog.DiscardHandler), newClock())
	send := []mtm.Message{{To: 2, Body: mtm.Forget{}}}
	records := []mtm.Record{mtm.RecDecide{GID: mtm.GID{Origin: 1, Gen: 1, Seq: 1}}, mtm.RecReserve{Upto: 9}}
	require.NoError(t, l.carry([]coordinator.Ready{{Persist: records[:1], Send: send}, {Persist: records[1:], Send: send}, {Send: send}}))
	require.Equal(t, []uint64{0, 2, 2}, durable)
	_, syncs := j.Waited()
	require.EqualValues(t, 1, syncs)
	var written []mtm.Record
	require.NoError(t, j.Replay(0, func(_ uint64, r mtm.Record) error { written = append(written, r); return nil }))
	require.Equal(t, records, written)
}
