package dmq

import (
	"mtm"
	"mtm/proto"
)

// Features is what node's mtmd said that it understands, when it last connected. Send drops what it does not.
func (q *Queue) Features(node mtm.NodeID) proto.Features {
	l := q.link(node)
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.features
}
