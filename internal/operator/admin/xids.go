package admin

import (
	"context"
	"fmt"

	"mtm/internal/base/xidskip"
	"mtm/sql/schema"
)

// NextXID asks a node for the next transaction ID of its server; 0: it does not tell.
func NextXID(ctx context.Context, n Node) uint64 {
	ctx, cancel := context.WithTimeout(ctx, precheckWait)
	defer cancel()
	var says NodeChecks
	if n.Admin.Call(ctx, "precheck", request{NodeID: n.ID, Nodes: []Node{n}}, &says) != nil {
		return 0
	}
	return says.NextXID
}

// WantedXID is what the method want_xid takes and answers.
type WantedXID struct {
	Next uint64 `json:"next_xid"`
}

// WantXID leaves a transaction ID with the mtmd of n, for whoever can restart its server; 0 only asks. It gives the one that mtmd has.
func WantXID(ctx context.Context, n Node, next uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	var has WantedXID
	err := n.Admin.Call(ctx, "want_xid", WantedXID{next}, &has)
	return has.Next, err
}

// checkXIDs warns of a node whose next transaction ID, own, is far behind the cluster's. It says nothing of one that is not known.
func checkXIDs(node int, own, cluster uint64) []Check {
	if !xidskip.IsFar(own, cluster) {
		return nil
	}
	return []Check{{
		Name: "transaction_ids", Severity: string(schema.Warning),
		Detail: fmt.Sprintf("those of node %d are %d behind: with one writer, they go back if it takes over", node, cluster-own),
		Fix:    fmt.Sprintf("%s On a new server, mtmctl setup --next-xid %d does all that.", xidskip.Hint(cluster), cluster),
	}}
}
