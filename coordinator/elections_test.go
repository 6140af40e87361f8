package coordinator

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
	pb "google.golang.org/protobuf/proto"

	"mtm/internal/mtm"
	"mtm/proto"
)

// This file is the part of the stage that has to do with elections, and one test per rule of switch.go and recover.go.

func aboutGenerations(b mtm.Body) bool {
	switch b.(type) {
	case mtm.Heartbeat, mtm.HeartbeatAck, mtm.Campaign, mtm.CampaignVote, mtm.Elected:
		return true
	}
	return false
}

// elapse lets time pass, and delivers what is said about generations among the nodes.
func (s *stage) elapse(names []string, to uint64) {
	var nodes mtm.NodeSet
	for _, name := range names {
		id, err := strconv.Atoi(name)
		require.NoError(s.t, err)
		nodes = nodes.With(mtm.NodeID(id))
	}
	for s.now < to {
		s.now += 20
		for _, id := range nodes.IDs() {
			s.step(id, Tick{Now: s.now})
		}
		for s.deliver(func(m mtm.Message) bool {
			return aboutGenerations(m.Body) && nodes.Has(m.From) && nodes.Has(m.To)
		}) > 0 {
		}
	}
}

// stream says the donor's next message to a node that recovers.
func (s *stage) stream(id mtm.NodeID, d *datadriven.TestData) {
	r := &s.nodes[id].rec
	require.NotZero(s.t, r.donor, "node %d has no donor", id)
	s.item(id, streamBody(s.t, d, r.stream, r.next))
}

func (s *stage) item(id mtm.NodeID, b mtm.Body) { s.hear(s.nodes[id].rec.donor, id, b) }

func streamBody(t *testing.T, d *datadriven.TestData, stream, seq uint64) mtm.Body {
	if d.HasArg("end") || d.HasArg("mark") {
		return mtm.RecoverDone{Stream: stream, Seq: seq, Gen: uint64(argInt(d, "mark", 0))}
	}
	b := mtm.RecoverTxn{Stream: stream, Seq: seq, GID: argGID(t, d, "gid"), Payload: mtm.Payload{Data: []byte("x")}}
	switch {
	case d.HasArg("committed"):
		b.Fate = mtm.FateCommitted
	case d.HasArg("aborted"):
		b.Fate = mtm.FateAborted
	}
	return b
}

// electionStage is three nodes of which the third is excluded and back, with a stream from a donor.
func electionStage(t *testing.T) *stage {
	t.Helper()
	s := newStage(t, 3, Config{})
	for _, id := range []mtm.NodeID{1, 2} {
		s.step(id, PeerDown{Node: 3})
		s.step(id, GateClosed{Next: 1, Seq: 1})
	}
	s.elapse([]string{"1", "2"}, 600)
	require.Equal(t, mtm.Nodes(1, 2), s.nodes[1].Status().Generation.Members)
	s.restart(3, 0)
	s.linkUp(3)
	s.step(1, PeerUp{Node: 3, Incarnation: 2})
	s.step(2, PeerUp{Node: 3, Incarnation: 2})
	s.elapse([]string{"1", "2", "3"}, 680)
	s.step(3, GateClosed{Next: 101, Seq: 1}) // it believed to be online until it heard of the others
	s.elapse([]string{"1", "2", "3"}, 700)
	require.NotZero(t, s.nodes[3].rec.donor)
	s.done = nil
	return s
}

func (s *stage) recoverTxn(id mtm.NodeID, gid mtm.GID, fate mtm.Fate) {
	r := s.nodes[id].rec
	s.item(id, mtm.RecoverTxn{Stream: r.stream, Seq: r.next, GID: gid, Fate: fate, Payload: mtm.Payload{Data: []byte("x")}})
}

func TestAnExcludedNodeIgnoresForget(t *testing.T) {
	s := electionStage(t)
	s.hear(1, 3, mtm.Forget{Upto: 7, Gen: 2})
	require.Zero(t, s.nodes[3].forgotten[1], "it lacks what the members have finished")
}

// Its origin hears that it is aborted, and is dropped: it never tells who only accepted it.
func TestTheLastWordOfAnExcludedOriginIsResolved(t *testing.T) {
	s := electionStage(t)
	gid := mtm.GID{Origin: 3, Gen: 1, Seq: 7}
	s.hear(3, 1, mtm.Accept{GID: gid, Ballot: mtm.Ballot{Node: 3}, Commit: true, Acceptors: mtm.Nodes(1, 2, 3, 4, 5)})
	s.elapse([]string{"1", "2", "3"}, s.now+2000)
	require.True(t, slices.ContainsFunc(s.network, kind("Collect")))
}

// Node 1 may know the outcome already, and then all that it commits waits on node 2 until that asks.
func TestWhatAnExcludedOriginLeftIsResolvedAtOnce(t *testing.T) {
	s := newStage(t, 3, Config{})
	s.elapse([]string{"1", "2", "3"}, 200)
	gid := mtm.GID{Origin: 3, Gen: 1, Seq: 1}
	s.hear(3, 2, mtm.Prepare{GID: gid, Payload: mtm.Payload{Data: []byte("x")}, Acceptors: mtm.Nodes(1, 2, 3)})
	s.step(2, Applied{GID: gid})
	for s.nodes[2].gen.Members.Has(3) { // it is silent
		require.Less(t, s.now, uint64(2000))
		s.elapse([]string{"1", "2"}, s.now+1)
	}
	s.elapse([]string{"1", "2"}, s.now+1)
	require.True(t, slices.ContainsFunc(s.network, kind("Collect")))
}

func TestACommitThatWasMissedIsNotTakenForFinished(t *testing.T) {
	s := electionStage(t)
	gid := mtm.GID{Origin: 1, Gen: 2, Seq: 1}
	s.hear(1, 3, mtm.Decided{GID: gid, Commit: true})
	require.Equal(t, -1, s.said("3: send to 1: Finished mtm-1-2-1"))
	require.False(t, s.nodes[3].finished(gid), "the donor has to send it")
	s.recoverTxn(3, gid, mtm.FateCommitted)
	require.GreaterOrEqual(t, s.said("3: do ApplyRecovered mtm-1-2-1 at 1"), 0)
	s.step(3, Recovered{At: 1})
	require.GreaterOrEqual(t, s.said("3: send to 1: Finished mtm-1-2-1"), 0)
}

func TestADonorIsToldWhatIsDoneAndNotWhatHasArrived(t *testing.T) {
	s := electionStage(t)
	for seq := range uint64(3) {
		s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: seq + 1}, mtm.FateCommitted)
	}
	donor := s.nodes[3].rec.donor
	ack := func(seq int) int { return s.said(fmt.Sprintf("3: send to %d: RecoverAck up to %d", donor, seq)) }
	for seq := range 4 {
		require.Equal(t, -1, ack(seq))
	}
	s.step(3, Recovered{At: 2})
	require.GreaterOrEqual(t, ack(2), 0)
	s.step(3, Recovered{At: 3})
	require.GreaterOrEqual(t, ack(3), 0)
	s.deliver(kind("RecoverAck"))
	require.GreaterOrEqual(t, s.said(fmt.Sprintf("%d: do StreamAcked to 3 up to 3", donor)), 0)
}

func TestADonorHurriesWhenCommitsMayWait(t *testing.T) {
	s := electionStage(t)
	s.hear(3, 1, mtm.RecoverAck{Seq: 1})
	require.Contains(t, s.done, "1: do StreamAcked to 3 up to 1", "1 and 2 commit without it")
	s.hear(2, 1, mtm.RecoverAck{Seq: 1})
	require.Contains(t, s.done, "1: do StreamAcked to 2 up to 1, awaited", "a member")
	s.step(1, PeerDown{Node: 2})
	s.hear(3, 1, mtm.RecoverAck{Seq: 2})
	require.Contains(t, s.done, "1: do StreamAcked to 3 up to 2, awaited", "there is no majority without it")
}

func TestADonorThatWaitsForAcksIsNotGivenUp(t *testing.T) {
	s := electionStage(t)
	r := &s.nodes[3].rec
	stream, heard := r.stream, r.heard
	s.now = heard + s.nodes[3].cfg.RecoverAfter
	s.step(3, Tick{Now: s.now})
	s.item(3, mtm.RecoverDone{Stream: stream, Behind: 7})
	require.Equal(t, s.now, r.heard)
	require.EqualValues(t, 7, r.behind)
	require.EqualValues(t, 1, r.next, "it has no place in the order")
}

// The members wait for who joins them: what its donor sends anyway has the mark of the new generation in it.
func TestAStreamGoesOnInTheGenerationThatItsNodeJoins(t *testing.T) {
	for _, donorIsOnline := range []bool{true, false} {
		s := electionStage(t)
		all := []string{"1", "2", "3"}
		r := &s.nodes[3].rec
		stream := r.stream
		s.item(3, mtm.RecoverDone{Stream: stream, Seq: 1})
		s.step(3, Recaptured{})
		for s.nodes[3].gen.Num == 2 {
			s.elapse(all, s.now+20)
		}
		require.Equal(t, stream, r.stream)
		if !donorIsOnline {
			s.elapse(all, s.now+donorStays)
			require.Zero(t, r.stream, "it is not waited for long")
			continue
		}
		s.item(3, mtm.RecoverDone{Stream: stream, Seq: 2, Gen: 3})
		require.True(t, s.nodes[3].m.Online())
		require.EqualValues(t, 1, s.nodes[3].asked)
	}
}

// A mark may come before its generation is heard of.
func TestAMarkOfALaterGenerationWaits(t *testing.T) {
	s := electionStage(t)
	s.item(3, mtm.RecoverDone{Stream: s.nodes[3].rec.stream, Seq: 1, Gen: 3})
	require.NotZero(t, s.nodes[3].rec.stream)
	require.Len(t, s.nodes[3].rec.queue, 1)
}

func TestWhatWasRecoveredIsJournaledBeforeItIsApplied(t *testing.T) {
	s := electionStage(t)
	s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: 1}, mtm.FateCommitted)
	require.Greater(t, s.said("3: do ApplyRecovered mtm-1-2-1 at 1"), s.said("3: persist recover mtm-1-2-1 at 1"))
	require.GreaterOrEqual(t, s.said("3: persist recover mtm-1-2-1 at 1"), 0)
}

func TestWhatPostgreSQLHasIsNotRecoveredAgain(t *testing.T) {
	for applied, again := range map[uint64]bool{0: true, 1: false} {
		s := electionStage(t)
		gid := mtm.GID{Origin: 1, Gen: 2, Seq: 1}
		s.recoverTxn(3, gid, mtm.FateCommitted)
		s.cfg.Recovered = applied
		s.restart(3, 0)
		require.Equal(t, !again, s.nodes[3].finished(gid), "position %d", applied)
		require.Equal(t, again, s.said("3: persist void above 0") >= 0)
	}
}

func TestANumberThatWasVoidedNeverCounts(t *testing.T) {
	s := electionStage(t)
	gid := mtm.GID{Origin: 1, Gen: 2, Seq: 1}
	s.recoverTxn(3, gid, mtm.FateCommitted)
	s.restart(3, 0) // PostgreSQL had not applied number 1
	s.cfg.Recovered = 5
	s.restart(3, 0) // numbers of a later life were applied
	require.False(t, s.nodes[3].finished(gid))
}

func TestWhatOvertookALargePayloadIsDoneInItsTurn(t *testing.T) {
	s := electionStage(t)
	r := s.nodes[3].rec
	txn := func(seq uint64) mtm.RecoverTxn {
		return mtm.RecoverTxn{Stream: r.stream, Seq: seq, GID: mtm.GID{Origin: 1, Gen: 2, Seq: seq}, Fate: mtm.FateCommitted}
	}
	s.item(3, txn(3))
	s.item(3, txn(2))
	require.Equal(t, -1, s.said("3: do ApplyRecovered mtm-1-2-2 at 1"))
	large := txn(1)
	large.Payload = mtm.Payload{Spill: "large", Size: 1 << 20}
	s.item(3, large)
	s.item(3, txn(2)) // repeated
	for seq := 1; seq <= 3; seq++ {
		require.GreaterOrEqual(t, s.said(fmt.Sprintf("3: do ApplyRecovered mtm-1-2-%d at %d", seq, seq)), 0)
	}
	require.Empty(t, s.nodes[3].rec.early)
	require.EqualValues(t, 4, s.nodes[3].rec.next)
}

func TestAGapEndsTheStreamUnlessALargePayloadIsOnItsWay(t *testing.T) {
	s := electionStage(t)
	r := s.nodes[3].rec
	early := mtm.RecoverTxn{Stream: r.stream, Seq: r.next + 1, GID: mtm.GID{Origin: 1, Gen: 2, Seq: 2}, Fate: mtm.FateCommitted,
		Payload: mtm.Payload{Spill: "early", Size: 1 << 20}}
	s.item(3, early)
	wait := func(large bool) {
		for range 4 {
			s.now += s.nodes[3].cfg.RecoverAfter / 3
			s.step(3, Tick{Now: s.now})
			s.item(3, mtm.RecoverDone{Stream: r.stream, Behind: 7, Large: large})
		}
	}
	wait(true)
	require.Equal(t, r.stream, s.nodes[3].rec.stream)
	wait(false)
	require.NotEqual(t, r.stream, s.nodes[3].rec.stream)
	require.Equal(t, -1, s.said("3: do ApplyRecovered mtm-1-2-2 at 1"))
	require.GreaterOrEqual(t, s.said("3: do DropPayload early"), 0)
}

func TestADonorIsOnlineInTheGenerationOfWhoAsks(t *testing.T) {
	s := electionStage(t)
	for gen, serves := range map[uint64]bool{1: false, 2: true, 3: false} {
		s.done = nil
		s.hear(3, 1, mtm.Recover{Stream: 1<<40 + gen, Gen: gen})
		require.Equal(t, serves, s.said("1: do StreamJournal to 3, aborted [], look up []") >= 0, "generation %d", gen)
	}
	s.done = nil
	s.hear(3, 1, mtm.Recover{Stream: 1<<40 + 2, Gen: 2})
	require.Equal(t, -1, s.said("1: do StreamJournal to 3, aborted [], look up []"), "repeated")
}

// TestANodeThatIsAddedAgainIsServed: the clock, from which its stream numbers come, may be behind that of its predecessor.
func TestANodeThatIsAddedAgainIsServed(t *testing.T) {
	s := electionStage(t)
	const served = "1: do StreamJournal to 3, aborted [], look up []"
	s.hear(3, 1, mtm.Recover{Stream: 1 << 60, Gen: 2})
	require.GreaterOrEqual(t, s.said(served), 0)
	s.step(1, DropNode{Node: 3})
	s.elapse([]string{"1", "2"}, s.now+100)
	for _, id := range []mtm.NodeID{1, 2} {
		s.step(id, GateClosed{Next: 1, Seq: 2})
	}
	s.elapse([]string{"1", "2"}, s.now+100)
	now := s.nodes[1].Status()
	require.Equal(t, mtm.Nodes(1, 2), now.Generation.Configured)
	require.Equal(t, mtm.StatusOnline, now.Status)
	s.done = nil
	s.hear(3, 1, mtm.Recover{Stream: 1 << 40, Gen: now.Generation.Num})
	require.GreaterOrEqual(t, s.said(served), 0)
}

func TestWhatTheDonorNeverHeardOfIsAborted(t *testing.T) {
	s := electionStage(t)
	s.hear(3, 1, mtm.Recover{Stream: 1 << 40, Gen: 2, Undecided: []mtm.GID{{Origin: 2, Gen: 1, Seq: 4}}})
	require.GreaterOrEqual(t, s.said("1: do StreamJournal to 3, aborted [mtm-2-1-4], look up []"), 0)
}

func TestForgottenOutcomesAreLookedUpInTheJournal(t *testing.T) {
	s := electionStage(t)
	s.hear(2, 1, mtm.Forget{Upto: 4, Gen: 2})
	s.hear(3, 1, mtm.Collect{GID: mtm.GID{Origin: 2, Gen: 2, Seq: 4}, Ballot: mtm.Ballot{N: 1, Node: 3}})
	require.GreaterOrEqual(t, s.said("1: do TellOutcome mtm-2-2-4 to 3"), 0)
}

func TestWhatWasRecoveredIsSeenAfterARestartFromACheckpoint(t *testing.T) {
	s := electionStage(t)
	s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: 1}, mtm.FateCommitted)
	s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: 3}, mtm.FateCommitted)
	s.step(3, Recovered{At: 2})
	s.journals[3] = s.nodes[3].Checkpoint()
	s.cfg.Recovered = 2
	s.restart(3, 0)
	require.Contains(t, describeDeps(s.nodes[3].depsNow()), "1:3 but [2]")
}

// Transactions that changed nothing leave gaps, and a node that was away for long meets many before others forget any of them.
func TestManyGapsFitIntoRecordsAndRequests(t *testing.T) {
	s := electionStage(t)
	n := s.nodes[3]
	var have mtm.Spans
	for i := range uint64(3 * maxSpans) {
		have = append(have, mtm.Span{First: 1<<60 + 3*i, Last: 1<<60 + 3*i + 1})
	}
	n.have[1], n.have[2] = slices.Clone(have), slices.Clone(have)
	recs := n.Checkpoint()
	for _, r := range recs {
		data, err := proto.AppendRecord(nil, r)
		require.NoError(t, err)
		require.Less(t, len(data), proto.MaxRecord)
	}
	n.askDonor()
	sent := n.ready.Send
	data, err := pb.Marshal(proto.EncodeMessage(sent[len(sent)-1]))
	require.NoError(t, err)
	require.Less(t, len(data), proto.MaxRecord)
	s.journals[3] = append(recs[:len(recs)-1:len(recs)-1], recs...) // one that did not end comes first
	s.restart(3, 0)
	require.Equal(t, have, s.nodes[3].have[1])
	require.Equal(t, have, s.nodes[3].have[2])
}

func TestVotesBarLeasesForGood(t *testing.T) {
	s := newStage(t, 5, Config{})
	all := s.nodes[1].Status().Generation
	ask := func(num uint64, members mtm.NodeSet) {
		s.hear(2, 1, mtm.Campaign{Gen: mtm.Generation{Num: num, Members: members, Configured: all.Configured}})
	}
	for _, id := range []mtm.NodeID{2, 3, 4, 5} {
		s.hear(id, 1, mtm.Heartbeat{Gen: all, Donors: all.Members, LastOnline: 1, Connected: all.Members})
	}
	s.step(1, PeerDown{Node: 5})
	s.step(1, Tick{Now: 400})
	for _, id := range []mtm.NodeID{2, 3, 4} {
		s.hear(id, 1, mtm.Heartbeat{Sent: 1, Gen: all, Donors: all.Members, LastOnline: 1, Connected: all.Members.Without(5)})
	}
	ask(2, mtm.Nodes(1, 2, 3, 4))
	require.Equal(t, uint64(2), s.nodes[1].m.State().Vote.Num)
	require.Equal(t, mtm.Nodes(5), s.nodes[1].m.State().Barred)
	s.step(1, PeerUp{Node: 5, Incarnation: 2})
	s.network = nil
	s.hear(5, 1, mtm.Heartbeat{Sent: 1, Gen: all, Donors: all.Members, LastOnline: 1, Connected: all.Members})
	for _, m := range s.network {
		require.False(t, m.To == 5 && typeName(m.Body) == "HeartbeatAck", "generation 2 may yet be elected")
	}
}

// The members wait while what was committed until then is done: a node that has fallen behind again does not ask them to.
func TestANodeStandsOnlyWhenItIsNear(t *testing.T) {
	s := electionStage(t)
	all := []string{"1", "2", "3"}
	r := &s.nodes[3].rec
	s.item(3, mtm.RecoverDone{Stream: r.stream, Seq: 1})
	for seq := range uint64(5) {
		s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: seq + 1}, mtm.FateCommitted)
	}
	s.elapse(all, s.now+nearEnd+20)
	s.step(3, Recaptured{})
	s.elapse(all, s.now+500)
	require.EqualValues(t, 2, s.nodes[3].gen.Num)
	s.step(3, Recovered{At: 5})
	s.item(3, mtm.RecoverDone{Stream: r.stream, Seq: 7})
	s.elapse(all, s.now+500)
	require.EqualValues(t, 3, s.nodes[3].gen.Num)
}

// Disk and PostgreSQL were put back together, so that only the others know what this node has done since.
func TestANodeThatHasForgottenWhatItDidStops(t *testing.T) {
	for forgets := range uint64(2) {
		s := electionStage(t)
		stream := s.nodes[3].rec.stream
		s.item(3, mtm.RecoverDone{Stream: stream, Seq: 1})
		s.step(3, Recaptured{})
		for s.nodes[3].gen.Num == 2 {
			s.elapse([]string{"1", "2", "3"}, s.now+20)
		}
		s.item(3, mtm.RecoverDone{Stream: stream, Seq: 2, Gen: 3, Forgotten: mtm.Deps{{Origin: 3, Upto: s.nodes[3].forgotten[3] + forgets}}})
		require.Equal(t, forgets == 0, s.nodes[3].m.Online())
		require.Equal(t, forgets == 1, s.said("3: do Outdated") >= 0)
	}
}

// An end that is reached now, and was told long ago, is not near: much has been committed since.
func TestANodeIsAsNearAsTheEndThatItReachedIsNew(t *testing.T) {
	s := electionStage(t)
	all := []string{"1", "2", "3"}
	commit := func(seq uint64) { s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: seq}, mtm.FateCommitted) }
	commit(1)
	s.item(3, mtm.RecoverDone{Stream: s.nodes[3].rec.stream, Seq: 2})
	commit(2)
	s.elapse(all, s.now+nearEnd+20)
	s.step(3, Recovered{At: 1})
	require.True(t, s.nodes[3].rec.caughtUp)
	s.step(3, Recaptured{})
	s.elapse(all, s.now+500)
	require.EqualValues(t, 2, s.nodes[3].gen.Num)
	s.step(3, Recovered{At: 2})
	s.item(3, mtm.RecoverDone{Stream: s.nodes[3].rec.stream, Seq: 4})
	s.elapse(all, s.now+500)
	require.EqualValues(t, 3, s.nodes[3].gen.Num)
}

func TestANodeThatNeverGetsNearStandsAllTheSame(t *testing.T) {
	s := electionStage(t)
	all := []string{"1", "2", "3"}
	r := &s.nodes[3].rec
	s.item(3, mtm.RecoverDone{Stream: r.stream, Seq: 1})
	s.step(3, Recaptured{})
	for seq := uint64(1); s.nodes[3].gen.Num == 2; seq++ {
		require.Less(t, seq, uint64(1000))
		s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: seq}, mtm.FateCommitted)
		s.elapse(all, s.now+20)
	}
	require.Less(t, s.now, uint64(nearPatience+2000))
}

// What the node did of the rest that it lacked is in the slot, too, if that was replaced ahead of the end: in a moment that is little.
func TestASlotReplacedLongBeforeTheEndIsReplacedAgain(t *testing.T) {
	for _, lasts := range []uint64{captureFresh - 200, captureFresh + 200} {
		s := electionStage(t)
		stream := s.nodes[3].rec.stream
		s.item(3, mtm.RecoverDone{Stream: stream, Behind: nearlyThere - 1})
		s.elapse([]string{"1", "2", "3"}, s.now+20)
		require.GreaterOrEqual(t, s.said("3: do Recapture"), 0)
		s.step(3, Recaptured{})
		s.done = nil
		for done := uint64(0); done < lasts; done += 100 {
			s.elapse([]string{"1", "2", "3"}, s.now+100)
			s.item(3, mtm.RecoverDone{Stream: stream, Behind: nearlyThere - 2 - done})
		}
		s.item(3, mtm.RecoverDone{Stream: stream, Seq: 1})
		s.elapse([]string{"1", "2", "3"}, s.now+20)
		if lasts > captureFresh {
			require.GreaterOrEqual(t, s.said("3: do Recapture"), 0)
			require.EqualValues(t, 2, s.nodes[3].gen.Num, "it waits for that")
			s.step(3, Recaptured{})
		} else {
			require.Negative(t, s.said("3: do Recapture"))
		}
		s.elapse([]string{"1", "2", "3"}, s.now+500)
		require.EqualValues(t, 3, s.nodes[3].gen.Num)
	}
}

func TestAnEndedStreamDoesNotGoOn(t *testing.T) {
	s := electionStage(t)
	s.item(3, mtm.RecoverDone{Stream: s.nodes[3].rec.stream, Seq: 1, Gen: 2})
	require.EqualValues(t, 2, s.nodes[3].rec.mark)
	asked := s.nodes[3].asked
	for s.nodes[3].gen.Num == 2 {
		s.elapse([]string{"1", "2", "3"}, s.now+20)
	}
	for id := range mtm.NodeID(2) {
		s.step(id+1, GateClosed{Next: 201, Seq: s.nodes[id+1].closes})
	}
	s.elapse([]string{"1", "2", "3"}, s.now+100)
	require.Equal(t, asked+1, s.nodes[3].asked)
}

// A donor's mark and its word that it is online go different ways.
func TestAMarkCountsBeforeItsDonorIsKnownToBeOnline(t *testing.T) {
	s := electionStage(t)
	stream := s.nodes[3].rec.stream
	s.item(3, mtm.RecoverDone{Stream: stream, Seq: 1})
	s.step(3, Recaptured{})
	for s.nodes[3].gen.Num == 2 {
		s.now += 20
		for id := range mtm.NodeID(3) {
			s.step(id+1, Tick{Now: s.now})
		}
		for s.nodes[3].gen.Num == 2 && s.deliver(func(m mtm.Message) bool { return aboutGenerations(m.Body) }) > 0 {
		}
	}
	require.Zero(t, s.nodes[3].donors())
	s.nodes[3].capture = captureAsked // so that it cannot be online at once
	s.item(3, mtm.RecoverDone{Stream: stream, Seq: 2, Gen: 3})
	s.step(3, Tick{Now: s.now + 1})
	require.EqualValues(t, 3, s.nodes[3].rec.mark)
}

func TestWhatHasArrivedAndIsNotDoneIsStillBehind(t *testing.T) {
	s := electionStage(t)
	stream := s.nodes[3].rec.stream
	for i, size := range []int64{100, 50, 7} {
		s.item(3, mtm.RecoverTxn{Stream: stream, Seq: uint64(i + 1), GID: mtm.GID{Origin: 1, Gen: 2, Seq: uint64(i + 1)}, Fate: mtm.FateCommitted, Payload: mtm.Payload{Data: []byte("x"), Size: size}})
	}
	require.Zero(t, s.nodes[3].Status().Behind, "how much is to come is not known yet")
	s.item(3, mtm.RecoverDone{Stream: stream, Seq: 4, Behind: 1000})
	for at, left := range []uint64{1157, 1057, 1007, 1000} {
		s.step(3, Recovered{At: uint64(at)})
		require.Equal(t, left, s.nodes[3].Status().Behind)
	}
}

func TestANodeThatNoJournalReachesBackToNeedsACopy(t *testing.T) {
	s := electionStage(t)
	all := []string{"1", "2", "3"}
	needsCopy := func() bool { return s.nodes[3].Status().Truncated }
	refuse := func() { s.item(3, mtm.RecoverDone{Stream: s.nodes[3].rec.stream, Truncated: true}) }
	first := s.nodes[3].rec.donor
	refuse()
	s.step(3, PeerDown{Node: 3 - first})
	require.False(t, needsCopy(), "who is out of reach may have more")
	s.step(3, PeerUp{Node: 3 - first, Incarnation: 1})
	for s.nodes[3].rec.donor == first || s.nodes[3].rec.donor == 0 {
		s.elapse(all, s.now+20)
	}
	refuse()
	require.True(t, needsCopy())
	asked := s.nodes[3].asked
	s.elapse(all, s.now+hopeless/2)
	require.Equal(t, asked, s.nodes[3].asked)
	s.elapse(all, s.now+hopeless)
	require.Greater(t, s.nodes[3].asked, asked)
	require.True(t, needsCopy())
	s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: 1}, mtm.FateCommitted)
	require.False(t, needsCopy(), "a donor has what it lacks")
}

// The slot is not read while a node catches up, unless that gets nowhere.
func TestASlotRestsWhileRecoveryMoves(t *testing.T) {
	s := electionStage(t)
	for seq := range uint64(2) {
		s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 2, Seq: seq + 1}, mtm.FateCommitted)
	}
	rests := func(after uint64) bool {
		for end := s.now + after; s.now < end; {
			s.now += 20
			s.step(3, Tick{Now: s.now})
			s.item(3, mtm.RecoverDone{Stream: s.nodes[3].rec.stream, Behind: nearlyThere + 1}) // the donor lives
		}
		return s.nodes[3].Status().Rests
	}
	require.True(t, rests(restStuck/2))
	s.step(3, Recovered{At: 1})
	require.True(t, rests(restStuck-20))
	require.False(t, rests(20))
}

// However much is missing, nothing of it is decoded, and PostgreSQL keeps only so much WAL: the slot is replaced again and again, or else read.
func TestASlotThatRestsIsReplacedInTime(t *testing.T) {
	s := electionStage(t)
	n := s.nodes[3]
	s.item(3, mtm.RecoverDone{Stream: n.rec.stream, Behind: 5 << 30})
	takeHalf := func() {
		s.done = nil
		s.item(3, mtm.RecoverTxn{Stream: n.rec.stream, Seq: n.rec.next, GID: mtm.GID{Origin: 1, Gen: 2, Seq: n.rec.next}, Fate: mtm.FateCommitted,
			Payload: mtm.Payload{Spill: "large", Size: int64(n.cfg.RestBytes / 2)}})
	}
	for _, failed := range []bool{false, false, true} {
		takeHalf()
		require.True(t, n.Status().Rests)
		require.NotContains(t, s.done, "3: do Recapture")
		takeHalf()
		require.False(t, n.Status().Rests)
		require.Contains(t, s.done, "3: do Recapture")
		s.step(3, Recaptured{Failed: failed})
	}
	require.False(t, n.Status().Rests, "it could not be replaced")
}

// What is prepared without a slot would wait for ever, and clients that write keep PostgreSQL from making one.
func TestOnlyReadsAndOrdersAreServedBeforeThereIsASlot(t *testing.T) {
	s := newStage(t, 1, Config{NoSlot: true})
	n := s.nodes[1]
	require.Contains(t, s.done, "1: do Recapture")
	s.step(1, Tick{Now: 20})
	require.True(t, n.gateOpen && n.ordersOnly)
	require.NotZero(t, n.LeaseEnd())
	require.Equal(t, mtm.StatusRecovery, n.Status().Status)
	require.True(t, n.Status().NoSlot)

	s.step(1, Recaptured{})
	require.False(t, n.ordersOnly)
	require.True(t, n.gateOpen)
	require.NotZero(t, n.LeaseEnd())
	require.Equal(t, mtm.StatusOnline, n.Status().Status)
}

// The slot may wait for a prepared transaction, that for its origin's exclusion, and that for this node.
func TestANodeWithoutASlotStands(t *testing.T) {
	s := electionStage(t)
	n := s.nodes[3]
	n.capture = captureLost
	s.item(3, mtm.RecoverDone{Stream: n.rec.stream, Seq: 1})
	s.elapse([]string{"1", "2", "3"}, s.now+500)
	require.True(t, n.gen.Members.Has(3))
	require.False(t, n.gateOpen)
}

// A new slot may wait for a user's prepared transaction, whose end needs the vote of this member.
func TestAMemberDoesNotWaitForASlotThatIsLostWhileItIsReplaced(t *testing.T) {
	s := electionStage(t)
	n := s.nodes[3]
	s.item(3, mtm.RecoverDone{Stream: n.rec.stream, Seq: 1})
	s.elapse([]string{"1", "2", "3"}, s.now+20)
	require.GreaterOrEqual(t, s.said("3: do Recapture"), 0)
	s.done = nil
	s.step(3, SlotLost{})
	s.elapse([]string{"1", "2", "3"}, s.now+500)
	require.True(t, n.gen.Members.Has(3))

	for _, donor := range []mtm.NodeID{1, 2} {
		s.step(donor, GateClosed{Next: 1, Seq: 2})
	}
	s.elapse([]string{"1", "2", "3"}, s.now+100)
	s.item(3, mtm.RecoverDone{Stream: n.rec.stream, Seq: n.rec.next, Gen: n.gen.Num})
	s.elapse([]string{"1", "2", "3"}, s.now+100)
	require.True(t, n.gateOpen && n.ordersOnly, s.done)
	require.Negative(t, s.said("3: do Recapture"), "the first request still stands")

	s.step(3, Recaptured{})
	require.True(t, n.ordersOnly, "that request came before the loss")
	require.GreaterOrEqual(t, s.said("3: do Recapture"), 0)
	s.step(3, Recaptured{})
	require.Equal(t, mtm.StatusOnline, n.Status().Status)
}
