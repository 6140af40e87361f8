package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Authorities are the certificates in a file of trusted authorities.
type Authorities struct {
	Pool *x509.CertPool
	End  time.Time // see AuthoritiesEnd

	all []*x509.Certificate
}

// LoadAuthorities is the Loader of one PEM file. It passes over a certificate that Go cannot read, which then vouches for nobody.
func LoadAuthorities(texts [][]byte, used *Authorities) (*Authorities, error) {
	blocks, err := pemBlocks(texts[0], "CERTIFICATE", "certificate")
	a := &Authorities{Pool: x509.NewCertPool(), End: AuthoritiesEnd(texts[0])}
	for _, der := range blocks {
		var c *x509.Certificate
		if c, err = x509.ParseCertificate(der); err == nil {
			a.Pool.AddCert(c)
			a.all = append(a.all, c)
		}
	}
	switch {
	case len(a.all) == 0:
		return nil, err
	case used != nil && a.End.Before(time.Now()) && a.End.Before(used.End):
		return nil, errors.New("all authorities in it have expired")
	}
	return a, nil
}

// LoadPair is the Loader of a server's certificate chain and its key, in that order. A certificate that clients would refuse replaces no
// other. It is loaded if there is none, because a client need not verify it, and it can be renewed while it is in use.
func LoadPair(texts [][]byte, used *tls.Certificate) (*tls.Certificate, error) {
	if _, err := pemBlocks(texts[0], "CERTIFICATE", "certificate"); err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(texts[0], texts[1])
	if err != nil {
		return nil, err
	}
	if used == nil || pair.Leaf.Equal(used.Leaf) {
		return &pair, nil
	}
	switch leaf, now := pair.Leaf, time.Now(); {
	case now.Before(leaf.NotBefore):
		return nil, fmt.Errorf("the certificate is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	case now.After(leaf.NotAfter):
		return nil, fmt.Errorf("the certificate expired at %s", leaf.NotAfter.Format(time.RFC3339))
	case !servesAsServer(leaf):
		return nil, errors.New("the certificate is not for a server")
	}
	return &pair, nil
}

func servesAsServer(c *x509.Certificate) bool {
	return len(c.ExtKeyUsage) == 0 || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth) || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
}

func poolOf(certificates ...[]*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range slices.Concat(certificates...) {
		pool.AddCert(c)
	}
	return pool
}
