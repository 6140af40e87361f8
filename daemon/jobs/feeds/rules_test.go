package feeds

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

var here, there = place{1, "a"}, place{2, "b"}

func TestWhoMayStream(t *testing.T) {
	ours, theirs, moved := feed{At: []place{here}}, feed{At: []place{there}}, feed{At: []place{here}, Moved: true}
	const foreign = "may be another node's"
	for name, c := range map[string]struct {
		feed     feed
		start    mtm.LSN
		verdict  verdict
		doubtful bool
		want     string
	}{
		"first stream":                   {start: 50},
		"beyond the WAL":                 {start: 101, want: foreign},
		"in doubt, without a position":   {doubtful: true},
		"in doubt, at the slot":          {doubtful: true, start: 20},
		"in doubt, behind the slot":      {doubtful: true, start: 9, want: foreign},
		"in doubt, ahead of the slot":    {doubtful: true, start: 21, want: foreign},
		"in doubt, but seen here before": {doubtful: true, start: 21, verdict: accepted},
		"on its node":                    {feed: ours, doubtful: true, start: 50},
		"on another node":                {feed: theirs, verdict: accepted, want: "streams from node 2"},
		"on two since an older release":  {feed: theirs, verdict: inherited, start: 50},
		"after reinit":                   {feed: feed{At: []place{{1, "old"}}}, want: "earlier copy"},
		"moved and reset":                {feed: moved},
		"moved and not reset":            {feed: moved, start: 50, want: foreign},
		"after a refused consumer":       {feed: feed{Refused: mtm.NodeSet(0).With(1)}, want: "advanced"},
		"before that is recorded":        {verdict: rejected, want: "advanced"},
	} {
		e := c.feed.refusal(arrival{history: history{c.verdict, 10, 20}, slot: "s", here: here, start: c.start, end: 100, doubtful: c.doubtful})
		if require.Equal(t, c.want == "", e == nil, name); e != nil {
			require.Contains(t, e.Msg, c.want, name)
			require.Contains(t, e.Hint, "mtmctl feeds move s --to 1", name)
		}
	}
}

func TestWhatANodeRecords(t *testing.T) {
	theirs, moved, old := feed{At: []place{there}}, feed{At: []place{here}, Moved: true}, feed{At: []place{{1, "old"}}}
	require.Zero(t, feed{}.settled(here, &history{}), "a slot that never streams")
	require.Equal(t, theirs, theirs.settled(here, &history{verdict: accepted}), "the other node was first")
	both := theirs.settled(here, &history{verdict: inherited})
	require.Equal(t, []place{there, here}, both.At)
	require.Equal(t, theirs, both.settled(here, nil))
	require.Equal(t, moved, moved.settled(here, nil), "the slot is yet to be made")
	require.Equal(t, old, old.settled(here, nil), "reinit has dropped the slot, not its user")
}
