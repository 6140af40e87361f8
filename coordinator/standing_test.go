package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestStandingIsWhatStartWouldMakeOfATransactionThatIsGone(t *testing.T) {
	all, gid := mtm.Nodes(1, 2, 3), mtm.GID{Origin: 2, Gen: 1, Seq: 7}
	prepare, vote := mtm.RecPrepare{GID: gid, Acceptors: all}, mtm.RecVote{GID: gid}
	for name, c := range map[string]struct {
		journal []mtm.Record
		want    Standing
		outcome string // after Start
	}{
		"unknown":     {nil, StandingUnheard, ""},
		"forgotten":   {[]mtm.Record{mtm.RecForget{Origin: 2, Upto: 7}}, StandingClosed, ""},
		"overtaken":   {[]mtm.Record{mtm.RecPrepare{GID: mtm.GID{Origin: 2, Gen: 1, Seq: 8}}}, StandingClosed, ""},
		"not voted":   {[]mtm.Record{prepare}, StandingUndecided, OutcomeInProgress},
		"voted":       {[]mtm.Record{prepare, vote}, StandingPresumed, OutcomeCommitted},
		"committed":   {[]mtm.Record{prepare, vote, mtm.RecDecide{GID: gid, Commit: true}}, StandingCommitted, OutcomeCommitted},
		"rolled back": {[]mtm.Record{prepare, vote, mtm.RecDecide{GID: gid}}, StandingAborted, OutcomeAborted},
	} {
		n := New(Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}, Incarnation: 2})
		for _, r := range c.journal {
			n.Replay(r)
		}
		require.Equal(t, c.want, n.Standing(gid), name)
		require.Equal(t, c.want == StandingPresumed, len(n.Presumed(nil)) == 1, name)
		n.Start(0, nil)
		require.Equal(t, c.outcome, n.Outcome(gid), name)
	}
}

func TestOwnGroupIsPresumedOnlyIfAPartIsGone(t *testing.T) {
	all, group := mtm.Nodes(1, 2, 3), mtm.GID{Origin: 1, Gen: 1, Seq: 9}
	payload := mtm.Payload{Flags: mtm.PayloadOneTrip, Parts: mtm.Parts{First: 7, Mask: 0b11}}
	n := New(Config{ID: 1, Generation: mtm.Generation{Num: 1, Members: all, Configured: all}, Incarnation: 2})
	n.Replay(mtm.RecPrepare{GID: group, Acceptors: all, Payload: payload})
	parts := payload.Parts.Of(group)
	require.Empty(t, n.Presumed(parts))
	require.Equal(t, []mtm.GID{group}, n.Presumed(parts[:1]))
}

func TestAWaitingPartWasNotCommittedByThisNode(t *testing.T) {
	n := New(Config{ID: 1})
	part, first, second := mtm.GID{Origin: 1, Gen: 1, Seq: 1}, mtm.GID{Origin: 1, Gen: 1, Seq: 2}, mtm.GID{Origin: 1, Gen: 2, Seq: 3}
	n.Replay(mtm.RecPrepare{GID: first, Payload: mtm.Payload{Parts: mtm.Parts{First: 1, Mask: 1}}})
	n.Replay(mtm.RecDecide{GID: first})
	require.Equal(t, StandingAborted, n.Standing(part))
	n.Replay(mtm.RecPrepare{GID: second, Payload: mtm.Payload{Parts: mtm.Parts{First: 1, Mask: 1, Gen: 1}}})
	n.Replay(mtm.RecDecide{GID: second, Commit: true})
	require.Equal(t, StandingCommitted, n.Standing(part))
}
