package relay

import (
	"fmt"

	"mtm"
)

// SystemNotice is for a client whose ALTER SYSTEM has succeeded on node, if the message of PostgreSQL that begins with head says so. Else
// it is nil, as in a gateway that belongs to no node.
func SystemNotice(node mtm.NodeID, head []byte) *mtm.Error {
	if head[0] != 'C' || string(head[5:]) != "ALTER SYSTEM\x00" || node == 0 {
		return nil
	}
	return &mtm.Error{
		Code: mtm.CodeSuccess, Msg: fmt.Sprintf("ALTER SYSTEM has changed only node %d", node), Hint: "To change all nodes, use mtmctl config set or mtmctl config reset.",
	}
}
