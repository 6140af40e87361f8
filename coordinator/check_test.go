package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestCheckerFindsBrokenInvariants(t *testing.T) {
	for want, harm := range map[string]func(*Node, *txn){
		"has changed its outcome":        func(_ *Node, t *txn) { t.outcome = aborted },
		"has gone back on an acceptance": func(_ *Node, t *txn) { t.accepted = mtm.Ballot{} },
		"accepted above the promise":     func(_ *Node, t *txn) { t.promised = mtm.Ballot{} },
		"nothing will start it":          func(_ *Node, t *txn) { t.local = localWaiting },
		"not its origin":                 func(_ *Node, t *txn) { t.coord = new(coord) },
		"is a part of no group":          func(n *Node, _ *txn) { n.parts[mtm.GID{Origin: 2, Seq: 9}] = &txn{coord: new(coord)} },
		"reserved numbers went back":     func(n *Node, _ *txn) { n.reserved = 1 },
		"and the elections in":           func(n *Node, _ *txn) { n.gen.Num++ },
	} {
		s := newStage(t, 3, Config{})
		s.hear(1, 2, prepareOf(gid11, 1))
		s.step(2, Applied{GID: gid11})
		s.hear(1, 2, mtm.Accept{GID: gid11, Ballot: mtm.Ballot{Node: 1}, Commit: true})
		n := s.nodes[2]
		harm(n, n.txns[gid11])
		require.ErrorContains(t, s.checkers[2].Check(n), want)
	}
}
