package leader

import (
	"crypto/x509"
	"fmt"
	"net/netip"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
)

// firstChunk has a client's first packet, and what the leader needs to apply its own rules to it and to authenticate it.
func firstChunk(packet []byte, c api.Client) *mtmpb.SessionChunk {
	chunk := &mtmpb.SessionChunk{Data: packet, Client: c.Addr.String(), Trusted: c.Trusted, Method: string(c.Method)}
	if c.TLS != nil {
		chunk.Tls = &mtmpb.SessionTLS{Version: uint32(c.TLS.Version), Cipher: uint32(c.TLS.Cipher), Binding: c.TLS.Binding}
		for _, cert := range c.TLS.Certificates {
			chunk.Tls.Certificates = append(chunk.Tls.Certificates, cert.Raw)
		}
	}
	return chunk
}

// clientOf reads the first chunk that node via has sent.
func clientOf(chunk *mtmpb.SessionChunk, via mtm.NodeID) (c api.Client, err error) {
	c = api.Client{Via: via, Trusted: chunk.GetTrusted(), Method: hba.Method(chunk.GetMethod())}
	if chunk.GetClient() != "" {
		if c.Addr, err = netip.ParseAddrPort(chunk.GetClient()); err != nil {
			return c, fmt.Errorf("the client's address: %w", err)
		}
	}
	state := chunk.GetTls()
	if state == nil {
		return c, nil
	}
	c.TLS = &api.ClientTLS{Version: uint16(state.GetVersion()), Cipher: uint16(state.GetCipher())}
	if len(state.GetBinding()) > 0 {
		c.TLS.Binding = state.GetBinding()
	}
	for _, der := range state.GetCertificates() {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return c, fmt.Errorf("the client's certificate: %w", err)
		}
		c.TLS.Certificates = append(c.TLS.Certificates, cert)
	}
	return c, nil
}
