package referee

import (
	"context"

	"mtm/internal/mtm"
	"mtm/proto"
	"mtm/proto/mtmpb"
)

// Probe reads the referee's state once, as node. Nothing is stored. ctx bounds the wait.
func Probe(ctx context.Context, cfg ClientConfig, node mtm.NodeID) (mtm.RefereeAnswer, error) {
	conn, err := cfg.dial()
	if err != nil {
		return mtm.RefereeAnswer{}, err
	}
	defer func() { _ = conn.Close() }()
	request := mtm.RefereeRequest{Kind: mtm.RefereeProbe, Node: node, Configured: mtm.Nodes(node)}
	answer, err := mtmpb.NewRefereeClient(conn).Ask(ctx, proto.EncodeRefereeRequest(request))
	if err != nil {
		return mtm.RefereeAnswer{}, err
	}
	return proto.DecodeRefereeAnswer(request, answer)
}
