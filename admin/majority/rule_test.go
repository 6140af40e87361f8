package majority

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestVotes(t *testing.T) {
	for _, c := range []struct {
		name, votes      string // a letter for each node's version; "-": it has none; "?": it does not vote
		damaged, lacking mtm.NodeSet
		straying         mtm.NodeSet
		keyless          bool
		trusted, winner  mtm.NodeID
		want             string
		verdict          Verdict
	}{
		{name: "a wrong value", votes: "b a a", want: "a"},
		{name: "a lost row", votes: "- a a", damaged: mtm.Nodes(1), want: "a"},
		{name: "a stray row", votes: "- a -", want: "-"},
		{name: "three versions", votes: "a b -", verdict: Undecided},
		{name: "two nodes", votes: "a b", damaged: mtm.Nodes(2), verdict: Undecided},
		{name: "an absent node counts against the majority", votes: "a a b ? ?", verdict: Undecided},
		{name: "a damaged node vouches for a row that it has", votes: "a a b", damaged: mtm.Nodes(1), want: "a"},
		{name: "two have lost it", votes: "- a -", damaged: mtm.Nodes(1, 3), verdict: Distrusted},
		{name: "one of two has lost it without a trace", votes: "- a -", damaged: mtm.Nodes(1), verdict: Distrusted},
		{name: "two have lost it, and all are doubted", votes: "- a -", lacking: mtm.Nodes(1, 2, 3), verdict: Distrusted},
		{name: "two have lost a change", votes: "a b a", lacking: mtm.Nodes(1, 3), verdict: Distrusted},
		{name: "all are doubted, and two have it", votes: "a a -", damaged: mtm.Nodes(1, 2, 3), want: "a"},
		{name: "a damaged node's stray row", votes: "- - a", damaged: mtm.Nodes(1, 3), want: "-"},
		{name: "a stray row beside a node that lacks others", votes: "- a -", lacking: mtm.Nodes(1), want: "-"},
		{name: "the same without a key", votes: "- a -", lacking: mtm.Nodes(1), keyless: true, verdict: Distrusted},
		{name: "each node has a row of its own", votes: "- - a", straying: mtm.Nodes(1, 2, 3), verdict: Distrusted},
		{name: "one of the majority has none", votes: "- - a", straying: mtm.Nodes(1, 3), want: "-"},
		{name: "trust decides", votes: "- a -", damaged: mtm.Nodes(1, 3), trusted: 2, want: "a"},
		{name: "but not against a majority", votes: "a b a", trusted: 2, want: "a"},
		{name: "and not for a doubted node", votes: "a b c", damaged: mtm.Nodes(2), trusted: 2, verdict: Undecided},
		{name: "a fixed winner overrules a majority", votes: "a - a", winner: 2, want: "-"},
		{name: "and no majority takes its place", votes: "a a ?", winner: 3, trusted: 1, verdict: Undecided},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, votes := Rule{Damaged: c.damaged, Doubted: c.damaged.Union(c.lacking), Straying: c.straying, Trusted: c.trusted, Winner: c.winner}, strings.Fields(c.votes)
			var nodes []mtm.NodeID
			var versions []Version
			for i, vote := range votes {
				switch r.Configured = r.Configured.With(mtm.NodeID(i + 1)); vote {
				case "?":
				case "-":
					nodes, versions = append(nodes, mtm.NodeID(i+1)), append(versions, nil)
				default:
					nodes, versions = append(nodes, mtm.NodeID(i+1)), append(versions, Version{int64(vote[0])})
				}
			}
			winner, verdict := r.Decide(nodes, versions, c.keyless)
			require.Equal(t, c.verdict, verdict)
			require.Equal(t, c.want, append([]string{""}, votes...)[winner])
		})
	}
}
