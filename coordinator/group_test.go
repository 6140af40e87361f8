package coordinator

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

// joinAll is a Joiner that appends bytes.
type joinAll struct{}

func (joinAll) Joinable(mtm.Payload) bool { return true }

func (joinAll) Join(parts []mtm.Payload) (p mtm.Payload) {
	for _, part := range parts {
		p.Data = append(p.Data, part.Data...)
	}
	return p
}

func withShortcuts(cfg Config, d *datadriven.TestData) Config {
	cfg.OneTrip, cfg.Wary = d.HasArg("onetrip"), argInt(d, "wary", 0)
	cfg.CarryFor, cfg.SlowAfter = uint64(argInt(d, "carry", 0)), uint64(argInt(d, "slow", 0))
	cfg.Rejoin = 40 * cfg.SlowAfter
	if d.HasArg("groups") {
		cfg.Joiner = joinAll{}
	}
	return cfg
}

// describeShortcut is describe for what groups and offers add; "": v is nothing of that.
func describeShortcut(v any) string {
	switch v := v.(type) {
	case mtm.Prepare:
		if !v.Payload.Parts.IsZero() {
			return fmt.Sprintf("Prepare %s, the group of %v", v.GID, v.Payload.Parts.Of(v.GID))
		}
	case mtm.Offer:
		return fmt.Sprintf("Offer %s", v.GID)
	case mtm.Promised:
		if v.Voted {
			return fmt.Sprintf("Promised %s %v, voted", v.GID, v.Ballot)
		}
	case mtm.RecPrepare:
		if v.Soft {
			return fmt.Sprintf("prepare %s, no sync", v.GID)
		}
	case mtm.RecVote:
		return fmt.Sprintf("vote %s", v.GID)
	case AskNumber:
		return "AskNumber"
	case FinishGroup:
		return fmt.Sprintf("FinishGroup %v", v.Parts)
	}
	return ""
}

// However many wait, and however large they are, each leaves exactly once, and no group exceeds its bounds.
func TestGroupsAreBounded(t *testing.T) {
	for _, size := range []int{10, 50 << 10} {
		s := newStage(t, 3, Config{Joiner: joinAll{}, Reserve: 1000})
		n, next := s.nodes[1], uint64(1)
		for ; next <= 150; next++ {
			gid := mtm.GID{Origin: 1, Gen: 1, Seq: next}
			n.Step(Permitted{GID: gid})
			n.Step(Prepared{GID: gid})
			n.Step(Captured{GID: gid, Payload: mtm.Payload{Data: make([]byte, size)}})
		}
		left, groups := map[mtm.GID]int{}, 0
		for now := uint64(10); now < 500; now += 10 {
			r := n.Ready()
			for _, rec := range r.Persist {
				p, ok := rec.(mtm.RecPrepare)
				if !ok {
					continue
				}
				require.LessOrEqual(t, len(p.Payload.Data), groupBytes)
				gids := p.Payload.Parts.Of(p.GID)
				if groups++; gids == nil {
					gids = []mtm.GID{p.GID}
				}
				require.Len(t, p.Payload.Data, size*len(gids))
				for _, gid := range gids {
					left[gid]++
				}
			}
			for _, a := range r.Start {
				if _, ok := a.(AskNumber); ok {
					n.Step(Numbered{GID: mtm.GID{Origin: 1, Gen: 1, Seq: next}})
					next++
				}
			}
			n.Step(Tick{Now: now})
		}
		require.Len(t, left, 150)
		for gid, times := range left {
			require.Equal(t, 1, times, gid)
		}
		require.Equal(t, map[int]int{10: 4, 50 << 10: 31}[size], groups)
	}
}

func TestAPartNeverGetsTheErrorOfAnotherPart(t *testing.T) {
	refusal, lost := &mtm.Error{Code: "23505", Detail: "Key (a)=(secret)", Unable: true, NodeFault: true}, mtm.Interrupted("Nodes {3} are out of reach.")
	shared := func(mask uint64, failure *mtm.Error) *mtm.Error {
		n, p := newStage(t, 3, Config{}).nodes[1], &txn{coord: &coord{}}
		n.takeApart(&txn{failure: failure, payload: mtm.Payload{Parts: mtm.Parts{First: 1, Mask: mask}}, coord: &coord{parts: []*txn{p}}}, true)
		return p.coord.attempts.cause
	}
	require.Equal(t, errGroupRefused, shared(0b11, refusal))
	require.Equal(t, refusal, shared(0b1, refusal), "it is its own")
	require.Equal(t, lost, shared(0b11, lost))
}
