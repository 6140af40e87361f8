package generations

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

const testLull = 800

// returning are three that offer lulls, of which the third has left, has returned, and has caught up.
func returning(t *testing.T) map[mtm.NodeID]*Machine {
	t.Helper()
	ms := drained(t)
	ms[3].GiveBack()
	carry(ms)
	for _, m := range ms {
		m.cfg.Lull = testLull
	}
	ms[3].Return(8)
	elapseAll(ms, 100)
	require.Equal(t, mtm.Nodes(1, 2), ms[3].State().Gen.Members)
	ms[3].SetCaughtUp(true)
	return ms
}

func elapseAll(ms map[mtm.NodeID]*Machine, span uint64) {
	for now, end := ms[1].now+10, ms[1].now+span; now <= end; now += 10 {
		for id := mtm.NodeID(1); id <= 3; id++ {
			ms[id].Tick(now)
		}
		carry(ms)
	}
}

func TestANodeJoinsWhenAllMembersAreQuiet(t *testing.T) {
	ms := returning(t)
	elapseAll(ms, 30)
	require.Equal(t, mtm.Nodes(3), ms[1].LullAskers())
	ms[1].SetQuiet(true)
	elapseAll(ms, 30)
	require.Zero(t, ms[3].campaigns)
	ms[2].SetQuiet(true)
	elapseAll(ms, 30)
	require.Equal(t, mtm.Nodes(1, 2, 3), ms[1].State().Gen.Members)
	require.Zero(t, ms[1].LullAskers())
}

func TestLullsAreBoundedAndANodeJoinsWithoutOneInTheEnd(t *testing.T) {
	ms := returning(t)
	var waited, closed, run, longest uint64
	for ; !ms[1].State().Gen.Members.Has(3); waited += 10 {
		require.Less(t, waited, uint64((lullPatience+4)*testLull))
		elapseAll(ms, 10)
		if run += 10; ms[1].LullAskers() == 0 {
			run = 0
			continue
		}
		closed, longest = closed+10, max(longest, run)
	}
	require.Greater(t, waited, uint64((lullPatience-lullRest)*testLull))
	require.EqualValues(t, testLull, longest)
	require.Less(t, closed, waited/2)
}

func TestNobodyWaitsForAMemberOfAnOlderRelease(t *testing.T) {
	ms := returning(t)
	ms[2].cfg.Lull = 0
	elapseAll(ms, 100)
	require.Equal(t, mtm.Nodes(1, 2, 3), ms[1].State().Gen.Members)
}

func TestANodeThatReturnsHasNoLeaseFromBefore(t *testing.T) {
	ms := three(t)
	before := ms[3].stamp()
	ms[3].Leave()
	ms[3].GiveBack()
	ms[3].Return(8)
	ms[3].Receive(1, mtm.HeartbeatAck{Sent: before})
	require.Zero(t, ms[3].LeaseEnd())
}

func TestLateWordsOfALifeThatLeftEndNoLaterLease(t *testing.T) {
	ms := three(t)
	b := mtm.Heartbeat{Sent: 6<<lifeShift | 900, Gen: ms[1].State().Gen, LastOnline: 1, Connected: mtm.Nodes(1, 2, 3)}
	ms[1].Receive(3, b)
	b.Leave = mtm.Left
	ms[1].Receive(3, b)
	require.GreaterOrEqual(t, ms[1].peers[3].promised, ms[3].LeaseEnd())
}

func TestACampaignEndsWithItsLull(t *testing.T) {
	ms := returning(t)
	elapseAll(ms, 30)
	ms[1].SetQuiet(true)
	ms[2].SetQuiet(true)
	carry(ms)
	ms[3].highest += 5
	ms[3].Tick(ms[3].now + 1)
	require.NotNil(t, ms[3].campaign)
	other := ms[3].State().Gen
	other.Num++
	ms[3].Receive(1, mtm.Elected{Gen: other, Donors: other.Members})
	require.Nil(t, ms[3].campaign, "the members commit again")
}

func TestCommitsDoNotWaitForADistantCampaign(t *testing.T) {
	for step, askers := range map[uint64]mtm.NodeSet{20: mtm.Nodes(3), 2 * testLull: 0} {
		ms := returning(t)
		elapseAll(ms, 30)
		ms[1].SetQuiet(true)
		ms[2].SetQuiet(true)
		carry(ms)
		ms[3].Tick(ms[3].now + 1)
		require.NotNil(t, ms[3].campaign)
		ms[3].failures = 7 // the next campaign is up to 31 steps away
		ms[3].failed(step)
		elapseAll(ms, 10)
		require.Equal(t, askers, ms[1].LullAskers(), "the next campaign is %d ms away", ms[3].retryAt-ms[3].now)
	}
}
