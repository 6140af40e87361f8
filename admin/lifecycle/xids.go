package lifecycle

import (
	"context"
	"fmt"

	"mtm/admin"
	"mtm/internal/pg/xidskip"
	"mtm/sql/schema"
)

// NextXID asks a node for the next transaction ID of its server; 0: it does not tell.
func NextXID(ctx context.Context, n admin.Node) uint64 {
	ctx, cancel := context.WithTimeout(ctx, PrecheckWait)
	defer cancel()
	var says admin.NodeChecks
	if n.Admin.Call(ctx, "precheck", Request{NodeID: n.ID, Nodes: []admin.Node{n}}, &says) != nil {
		return 0
	}
	return says.NextXID
}

// WantXID leaves a transaction ID with the mtmd of n, for whoever can restart its server; 0 only asks. It gives the one that mtmd has.
func WantXID(ctx context.Context, n admin.Node, next uint64) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, AskWait)
	defer cancel()
	var has admin.WantedXID
	err := n.Admin.Call(ctx, "want_xid", admin.WantedXID{Next: next}, &has)
	return has.Next, err
}

// CheckXIDs warns of a node whose next transaction ID, own, is far behind the cluster's. It says nothing of one that is not known.
func CheckXIDs(node int, own, cluster uint64) []admin.Check {
	if !xidskip.IsFar(own, cluster) {
		return nil
	}
	return []admin.Check{{
		Name: "transaction_ids", Severity: string(schema.Warning),
		Detail: fmt.Sprintf("those of node %d are %d behind: with one writer, they go back if it takes over", node, cluster-own),
		Fix:    fmt.Sprintf("%s On a new server, mtmctl setup --next-xid %d does all that.", xidskip.Hint(cluster), cluster),
	}}
}
