package coordinator

import (
	"strconv"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// soleWithACommitPutOff leaves node 1 alone with the grant. It is committing first, and second waits for that.
func soleWithACommitPutOff(t *testing.T) (s *stage, first, second mtm.GID) {
	t.Helper()
	s = newStage(t, 2, Config{Referee: true})
	s.elapse([]string{"1", "2"}, 400)
	first, second = mtm.GID{Origin: 2, Gen: 1, Seq: 1}, mtm.GID{Origin: 2, Gen: 1, Seq: 2}
	for _, gid := range []mtm.GID{first, second} {
		p := prepareOf(gid, gid.Seq)
		p.Deps, p.Payload.Flags = mtm.Deps{{Origin: 2, Upto: gid.Seq - 1}}, mtm.PayloadOneTrip
		p.Acceptors = s.all
		s.hear(2, 1, p)
		s.hear(2, 1, mtm.Offer{GID: gid, Acceptors: s.all})
		s.step(1, Applied{GID: gid})
	}
	s.step(1, PeerDown{Node: 2})
	s.elapse([]string{"1"}, 420)
	s.script("referee node=1 kind=probe gen=2 ok", "elapse nodes=1 to=1000", "closed node=1 next=1 seq=1", "referee node=1 kind=grant gen=2 ok")
	require.True(t, s.nodes[1].txns[second].putOff())
	return s, first, second
}

func TestASoleNodeDropsItsPeerOnlyAfterWhatItHasPutOff(t *testing.T) {
	s, first, second := soleWithACommitPutOff(t)
	n := s.nodes[1]
	s.step(1, DropNode{Node: 2})
	s.elapse([]string{"1"}, 3000)
	require.Equal(t, s.all, n.gen.Configured)

	s.step(1, Finished{GID: first})
	require.Equal(t, OutcomeCommitted, n.Outcome(second))
	s.elapse([]string{"1"}, 4000)
	require.Equal(t, mtm.Nodes(1), n.gen.Configured)
}

func TestASoleNodeAddsANodeOnlyAfterWhatItHasPutOff(t *testing.T) {
	s, first, _ := soleWithACommitPutOff(t)
	n := s.nodes[1]
	s.elapse([]string{"1"}, 2000)
	s.step(1, PeerUp{Node: 3, Incarnation: 1})
	vote := func(num uint64) uint64 {
		s.hear(3, 1, mtm.Heartbeat{Gen: n.gen, Donors: mtm.Nodes(1), Connected: mtm.Nodes(1, 3)})
		s.hear(3, 1, mtm.Campaign{Gen: mtm.Generation{Num: num, Members: mtm.Nodes(1, 3), Configured: mtm.Nodes(1, 2, 3)}})
		return n.m.State().Vote.Num
	}
	require.EqualValues(t, 2, vote(3))
	s.step(1, Finished{GID: first})
	require.EqualValues(t, 4, vote(4))
}

func TestACommitThatWasChosenAloneAndPutOffNeedsThePeerAgain(t *testing.T) {
	s, first, second := soleWithACommitPutOff(t)
	s.linkUp(1)
	s.hear(2, 1, mtm.Heartbeat{Gen: mtm.Generation{Num: 3, Members: s.all, Configured: s.all}, Donors: mtm.Nodes(1), LastOnline: 1, Connected: s.all})
	s.step(1, Finished{GID: first})
	require.Equal(t, undecided, s.nodes[1].txns[second].outcome)
	s.elapse([]string{"1"}, 1100)
	require.Contains(t, s.done, "1: send to 2: Collect mtm-2-1-2 {4,1}")
}

// script runs commands of a transcript.
func (s *stage) script(lines ...string) {
	for _, line := range lines {
		cmd, args, err := datadriven.ParseLine(line)
		require.NoError(s.t, err)
		s.command(&datadriven.TestData{Cmd: cmd, CmdArgs: args})
	}
}

func TestTheMarkWaitsForAHeldOpenCommitThatWasChosenAlone(t *testing.T) {
	s := newStage(t, 2, Config{Referee: true})
	s.script("elapse nodes=1,2 to=400", "down node=1 peer=2", "elapse nodes=1 to=420", "referee node=1 kind=probe gen=2 ok",
		"elapse nodes=1 to=1000", "closed node=1 next=1 seq=1", "referee node=1 kind=grant gen=2 ok", "permit node=1 gid=mtm-1-2-1 age=10",
		"prepared node=1 gid=mtm-1-2-1 open", "captured node=1 gid=mtm-1-2-1 open", "confirmed node=1 gid=mtm-1-2-1")
	s.linkUp(1)
	s.hear(2, 1, mtm.Heartbeat{Gen: s.nodes[1].gen, Donors: mtm.Nodes(1), LastOnline: 1, Connected: s.all})
	s.hear(2, 1, mtm.Campaign{Gen: mtm.Generation{Num: 3, Members: s.all, Configured: s.all}})
	s.hear(2, 1, mtm.Heartbeat{Gen: mtm.Generation{Num: 3, Members: s.all, Configured: s.all}, Donors: mtm.Nodes(1), LastOnline: 1, Connected: s.all})
	s.script("closed node=1 next=2 seq="+strconv.FormatUint(s.nodes[1].closes, 10), "finished node=1 gid=mtm-1-2-1")
	require.Contains(t, s.done, "1: persist mark of gen 3, prepared []")
}
