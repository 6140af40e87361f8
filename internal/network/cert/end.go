package cert

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"time"
)

// End is when the certificate in these files stops being accepted: when it expires, or an authority that it depends on does.
func (f Files) End() (time.Time, error) {
	s, err := newStore(f)
	if err != nil {
		return time.Time{}, err
	}
	return s.current().end, nil
}

// End is Files.End for the certificate that is in use.
func (w *Watch) End() time.Time { return w.store.current().end }

// ChainEnd is when the first certificate of the chain that c shows expires, or its authority among roots. roots may be nil.
func ChainEnd(c *tls.Certificate, roots *x509.CertPool) time.Time {
	var chain []*x509.Certificate
	for _, der := range c.Certificate {
		if one, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, one)
		}
	}
	end := earliestEnd(chain)
	if roots == nil || len(chain) == 0 {
		return end
	}
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}}
	for _, one := range chain[1:] {
		options.Intermediates.AddCert(one)
	}
	verified, err := chain[0].Verify(options)
	if err != nil { // it is refused already, and that is reported where it happens
		return end
	}
	end = time.Time{}
	for _, whole := range verified {
		if last := earliestEnd(whole); last.After(end) {
			end = last
		}
	}
	return end
}

func earliestEnd(chain []*x509.Certificate) (end time.Time) {
	for _, c := range chain {
		if end.IsZero() || c.NotAfter.Before(end) {
			end = c.NotAfter
		}
	}
	return end
}

// AuthoritiesEnd is when the last certificate in a PEM text expires. An older one may have been replaced, and be kept only for a while.
func AuthoritiesEnd(text []byte) (end time.Time) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && c.NotAfter.After(end) {
			end = c.NotAfter
		}
	}
	return end
}

// EndAt connects to the server of that name, and gives the end of the chain that it shows.
func (f Files) EndAt(ctx context.Context, address, name string) (time.Time, error) {
	conf, err := ClientConfig(f, name)
	if err != nil {
		return time.Time{}, err
	}
	var end time.Time
	verify := conf.VerifyConnection
	conf.NextProtos, conf.VerifyConnection = []string{"h2"}, func(cs tls.ConnectionState) error {
		end = earliestEnd(cs.PeerCertificates)
		return verify(cs)
	}
	conn, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", address)
	if err != nil {
		return time.Time{}, err
	}
	return end, conn.Close()
}
