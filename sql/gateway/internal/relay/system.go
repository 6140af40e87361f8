package relay

import (
	"fmt"

	"mtm"
)

// SystemNotice returns a notice that ALTER SYSTEM has changed only this node, if head begins the CommandComplete of an ALTER SYSTEM. It returns
// nil for any other message, and if node is 0.
func SystemNotice(node mtm.NodeID, head []byte) *mtm.Error {
	if head[0] != 'C' || string(head[5:]) != "ALTER SYSTEM\x00" || node == 0 {
		return nil
	}
	return &mtm.Error{
		Code: mtm.CodeSuccess, Msg: fmt.Sprintf("ALTER SYSTEM has changed only node %d", node), Hint: "To change all nodes, use mtmctl config set or mtmctl config reset.",
	}
}
