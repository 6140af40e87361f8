package coordinator

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// forceQuorum is the commands plan, seal and force of the transcripts.
func (s *stage) forceQuorum(d *datadriven.TestData) {
	var keep mtm.NodeSet
	for name := range strings.SplitSeq(argString(d, "keep"), ",") {
		id, err := strconv.Atoi(name)
		require.NoError(s.t, err)
		keep = keep.With(mtm.NodeID(id))
	}
	survey := func(ask []mtm.GID) (kept []Survivor) {
		for _, id := range keep.IDs() {
			kept = append(kept, s.nodes[id].Survivor(ask))
		}
		return kept
	}
	plan, err := PlanForce(survey(HeldBy(survey(nil))))
	switch {
	case err != nil:
		_, _ = fmt.Fprintf(&s.out, "refused: %v\n", err)
	case plan.Done:
		s.out.WriteString("done\n")
	case d.Cmd == "seal":
		for _, id := range keep.IDs() {
			s.step(id, Seal{Gen: plan.Gen})
		}
	case d.Cmd == "force":
		plan.Gen = s.nodes[plan.Source].m.State().Vote
		s.step(plan.Source, plan.Force())
	default:
		_, _ = fmt.Fprintf(&s.out, "%v from node %d\n", plan.Gen, plan.Source)
		for _, v := range plan.Verdicts {
			_, _ = fmt.Fprintf(&s.out, "%v %s: %s\n", v.GID, word(v.Commit), v.Reason)
		}
	}
}

// twoOfFour are nodes 1 and 2, online in a generation of four, of which node 1 holds gid.
func twoOfFour(gid mtm.GID) []Survivor {
	all := mtm.Nodes(1, 2, 3, 4)
	gen := mtm.Generation{Num: 5, Members: all, Configured: all}
	var kept []Survivor
	for id := mtm.NodeID(1); id <= 2; id++ {
		kept = append(kept, Survivor{ID: id, State: mtm.RecGeneration{Gen: gen, Vote: gen, LastOnline: 5}, Connected: mtm.Nodes(1, 2)})
	}
	kept[0].Held = []HeldTxn{{GID: gid}}
	return kept
}

func TestVerdictsWeighAllKeptNodes(t *testing.T) {
	commit := Evidence{Accepted: mtm.Ballot{Node: 3}, AcceptedCommit: true}
	for name, c := range map[string]struct {
		origin        mtm.NodeID
		first, second Evidence
		commit        bool
		reason        Reason
	}{
		"nothing accepted":         {3, Evidence{}, Evidence{}, false, ReasonNotAccepted},
		"a kept origin":            {2, Evidence{}, Evidence{}, false, ReasonNeverAgreed},
		"accepted by the other":    {3, Evidence{}, commit, true, ReasonAccepted},
		"abort at a higher ballot": {3, commit, Evidence{Accepted: mtm.Ballot{N: 1, Node: 4}}, false, ReasonAccepted},
		"committed on the other":   {3, Evidence{}, Evidence{Outcome: OutcomeCommitted}, true, ReasonKnown},
		"aborted on the other":     {3, commit, Evidence{Outcome: OutcomeAborted}, false, ReasonKnown},
	} {
		gid := mtm.GID{Origin: c.origin, Gen: 5, Seq: 1}
		kept := twoOfFour(gid)
		kept[0].Evidence, kept[1].Evidence = map[mtm.GID]Evidence{gid: c.first}, map[mtm.GID]Evidence{gid: c.second}
		plan, err := PlanForce(kept)
		require.NoError(t, err, name)
		require.Equal(t, []Verdict{{HeldTxn: HeldTxn{GID: gid}, Commit: c.commit, Reason: c.reason}}, plan.Verdicts, name)
	}
}

func TestTheSourceIsTheNodeThatIsAhead(t *testing.T) {
	gid := mtm.GID{Origin: 3, Gen: 4, Seq: 1}
	kept := twoOfFour(gid)
	kept[0].State.LastOnline = 4
	kept[0].Evidence = map[mtm.GID]Evidence{gid: {Accepted: mtm.Ballot{Node: 3}, AcceptedCommit: true}}
	plan, err := PlanForce(kept)
	require.NoError(t, err)
	require.EqualValues(t, 2, plan.Source)
	require.False(t, plan.Verdicts[0].Commit, "the source does not hold it")
}

func TestForceIsRefused(t *testing.T) {
	gid := mtm.GID{Origin: 3, Gen: 5, Seq: 1}
	for want, spoil := range map[string]func(kept []Survivor){
		"a majority of":                 func(kept []Survivor) { kept[1].Connected = mtm.Nodes(1, 2, 4) },
		"is not connected to nodes {1}": func(kept []Survivor) { kept[1].Connected = mtm.Nodes(2) },
		"node 2 is not part":            func(kept []Survivor) { kept[1].Dropped = true },
		"no kept node was online":       func(kept []Survivor) { kept[1].State.Gen.Num = 6 },
		"no longer tells how":           func(kept []Survivor) { kept[1].Evidence = map[mtm.GID]Evidence{gid: {Finished: true}} },
		"an unfinished attempt keeps nodes {1}": func(kept []Survivor) {
			kept[0].State.Vote = mtm.Generation{Num: mtm.EpochSize, Members: mtm.Nodes(1), Configured: mtm.Nodes(1)}
		},
		"if they serve, run mtmctl reinit 1": func(kept []Survivor) {
			kept[0].State.Vote = mtm.Generation{Num: mtm.EpochSize, Members: mtm.Nodes(1, 2), Configured: mtm.Nodes(1, 2)}
			kept[0].Connected = mtm.Nodes(1, 2, 3, 4)
		},
		"nodes {4} are alive": func(kept []Survivor) {
			kept[0].State.Gen.Configured, kept[1].Connected = mtm.Nodes(1, 2, 3, 4, 5, 6), mtm.Nodes(1, 2, 4)
		},
	} {
		kept := twoOfFour(gid)
		spoil(kept)
		_, err := PlanForce(kept)
		require.ErrorContains(t, err, want)
	}
}

func TestNoNodeIsSealedWhileALostOneIsConnected(t *testing.T) {
	s := newStage(t, 3, Config{})
	s.step(1, PeerDown{Node: 2})
	s.step(1, Seal{Gen: mtm.Generation{Num: mtm.EpochSize, Members: mtm.Nodes(1), Configured: mtm.Nodes(1)}})
	require.False(t, s.nodes[1].Status().Sealed)
}

// Its data may have diverged, and its ID may belong to a new node by now.
func TestALostNodeStaysOutEvenIfItsIDIsConfiguredAgain(t *testing.T) {
	s := newStage(t, 3, Config{})
	s.hear(1, 3, mtm.Heartbeat{Gen: mtm.Generation{Num: mtm.EpochSize + 2, Members: s.all, Configured: s.all}, Donors: s.all, LastOnline: mtm.EpochSize + 2})
	s.restart(3, 0)
	s.linkUp(3)
	s.hear(1, 3, mtm.Accept{GID: mtm.GID{Origin: 1, Gen: mtm.EpochSize + 2, Seq: 1}, Ballot: mtm.Ballot{Node: 1}, Commit: true})
	s.step(3, Tick{Now: 5000})
	status := s.nodes[3].Status()
	require.True(t, status.Superseded && status.Dropped)
	require.Equal(t, mtm.StatusDisabled, status.Status)
	for _, m := range s.network {
		require.Equal(t, mtm.Nodes(3), m.Body.(mtm.Heartbeat).Connected, "it says nothing else")
	}
}

func TestRecoveryDoesNotRunAheadOfTheKnownGeneration(t *testing.T) {
	s := electionStage(t)
	s.recoverTxn(3, mtm.GID{Origin: 1, Gen: 3, Seq: 1}, mtm.FateCommitted)
	require.Empty(t, s.nodes[3].pending)
	require.Len(t, s.nodes[3].rec.queue, 1)
}

func TestAForcedQuorumCommitsNoPartTwice(t *testing.T) {
	n := New(Config{ID: 1})
	first, second := mtm.GID{Origin: 3, Gen: 1, Seq: 2}, mtm.GID{Origin: 3, Gen: 2, Seq: 3}
	n.Replay(mtm.RecPrepare{GID: first, Payload: mtm.Payload{Parts: mtm.Parts{First: 1, Mask: 1}}})
	n.Replay(mtm.RecVote{GID: first})
	require.Equal(t, OutcomeInProgress, n.evidence(first).Outcome)
	n.Replay(mtm.RecPrepare{GID: second, Payload: mtm.Payload{Parts: mtm.Parts{First: 1, Mask: 1, Gen: 1}}})
	require.Equal(t, OutcomeAborted, n.evidence(first).Outcome)
	require.Equal(t, OutcomeInProgress, n.evidence(second).Outcome)
}

func TestASurvivorReportsACommitThatWaitsForItsDeps(t *testing.T) {
	s := newStage(t, 3, Config{})
	first, second := mtm.GID{Origin: 1, Gen: 1, Seq: 1}, mtm.GID{Origin: 2, Gen: 1, Seq: 1}
	s.hear(1, 3, prepareOf(first, 1))
	s.step(3, Applied{GID: first})
	p := prepareOf(second, 2)
	p.Deps = mtm.Deps{{Origin: 1, Upto: 1}}
	s.hear(2, 3, p)
	s.step(3, Applied{GID: second})
	s.hear(2, 3, mtm.Decided{GID: second, Commit: true})
	report := s.nodes[3].Survivor(nil)
	require.Equal(t, []HeldTxn{{GID: first, ReadBy: second}, {GID: second}}, report.Held)
	require.Equal(t, OutcomeCommitted, report.Evidence[second].Outcome)
}

// Node 2 has heard that a transaction is committed, and prepares it for its return. Node 1 holds it, and has accepted nothing.
func TestAForcedQuorumKeepsACommitThatAKeptNodeIsStillPreparing(t *testing.T) {
	s := newStage(t, 5, Config{})
	gid := mtm.GID{Origin: 3, Gen: 2, Seq: 1}
	without := mtm.Generation{Num: 2, Members: s.all.Without(2), Configured: s.all}
	with := mtm.Generation{Num: 3, Members: s.all, Configured: s.all}
	enter := func(id mtm.NodeID, g mtm.Generation) {
		s.hear(3, id, mtm.Elected{Gen: g, Donors: without.Members})
		s.step(id, GateClosed{Next: 1, Seq: s.nodes[id].closes})
	}
	s.script("elapse nodes=1,2,3,4,5 to=400", "down node=1 peer=2")
	s.hear(3, 1, mtm.Campaign{Gen: without})
	s.script("elapse nodes=1 to=620")
	enter(1, without)
	p := prepareOf(gid, 1)
	p.Acceptors = s.all
	s.hear(3, 1, p)
	s.step(1, Applied{GID: gid})

	s.step(1, PeerUp{Node: 2, Incarnation: 1})
	enter(2, without)
	s.hear(3, 2, mtm.Decided{GID: gid, Commit: true})
	for _, id := range []mtm.NodeID{1, 2} {
		for _, from := range s.all.Without(id).IDs() {
			s.hear(from, id, mtm.Heartbeat{Gen: without, Donors: without.Members, LastOnline: 1, Connected: s.all})
		}
	}
	s.hear(2, 1, mtm.Campaign{Gen: with})
	enter(1, with)
	enter(2, with)
	s.hear(1, 2, mtm.Heartbeat{Gen: with, Donors: without.Members, LastOnline: 3, Connected: s.all})
	s.recoverTxn(2, gid, mtm.FateUndecided)
	require.Equal(t, localApplying, s.nodes[2].txns[gid].local)

	var kept []Survivor
	for _, id := range []mtm.NodeID{1, 2} {
		for _, lost := range []mtm.NodeID{3, 4, 5} {
			s.step(id, PeerDown{Node: lost})
		}
		kept = append(kept, s.nodes[id].Survivor([]mtm.GID{gid}))
	}
	plan, err := PlanForce(kept)
	require.NoError(t, err)
	require.Equal(t, []Verdict{{HeldTxn: HeldTxn{GID: gid}, Commit: true, Reason: ReasonKnown}}, plan.Verdicts)
}
