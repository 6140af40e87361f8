package dmq

import (
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/proto"
)

// Features is what node's mtmd said that it understands, when it last greeted this node. It is 0 before.
func (q *Queue) Features(node mtm.NodeID) proto.Features {
	l := q.link(node)
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.features
}

// admitLocked refuses the greeting of a peer that lacks a required feature. Without its stream, the link comes up at neither end.
func (l *link) admitLocked(features proto.Features) error {
	if features.Has(proto.Required) {
		l.tooOld = ""
		return nil
	}
	if l.tooOld == "" { // the peer tries for ever
		l.tooOld = fmt.Sprintf("node %d %s", l.node, proto.TooOld)
		l.logger().Error("peer refused", keyError, l.tooOld)
	}
	return status.Error(codes.PermissionDenied, l.tooOld)
}
