package admin

import (
	"context"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"mtm/internal/mtm"
	"mtm/internal/network/cert"
)

// CallingNode is the node that the caller's certificate names; 0: it names none. The listener has verified the certificate.
func CallingNode(ctx context.Context) mtm.NodeID {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return 0
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return 0
	}
	for id := 1; id <= mtm.MaxNodes; id++ {
		if info.State.PeerCertificates[0].Subject.CommonName == cert.NodeName(id) {
			return mtm.NodeID(id)
		}
	}
	return 0
}

// FromOperator reports whether a call was made with the admin certificate. The peer port also admits nodes, even dropped ones.
func FromOperator(ctx context.Context) bool {
	caller, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	info, _ := caller.AuthInfo.(credentials.TLSInfo)
	name, _, err := cert.PeerName(info.State)
	return err == nil && name == cert.AdminName
}
