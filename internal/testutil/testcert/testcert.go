// Package testcert makes certificates and revocation lists of any kind, faulty ones too. Only tests import it.
package testcert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Cert is a certificate with its key.
type Cert struct {
	*x509.Certificate
	key *ecdsa.PrivateKey
	t   testing.TB
}

// Option changes a certificate before it is signed.
type Option func(*x509.Certificate)

// Authority lets a certificate sign others.
func Authority(c *x509.Certificate) {
	c.IsCA, c.KeyUsage = true, x509.KeyUsageCertSign|x509.KeyUsageCRLSign
}

// Valid sets the validity, counted from now.
func Valid(from, to time.Duration) Option {
	return func(c *x509.Certificate) { c.NotBefore, c.NotAfter = time.Now().Add(from), time.Now().Add(to) }
}

// NewRoot makes an authority that signs itself.
func NewRoot(t testing.TB, name string) *Cert { return (&Cert{t: t}).Issue(name, Authority) }

// Issue signs a certificate, with name as its common name and host name. It is valid for a year.
func (c *Cert) Issue(name string, options ...Option) *Cert {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, BasicConstraintsValid: true}
	for _, change := range append([]Option{Valid(-time.Hour, 365*24*time.Hour)}, options...) {
		change(template)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(c.t, err)
	parent, signer := c.Certificate, c.key
	if parent == nil {
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	require.NoError(c.t, err)
	issued, err := x509.ParseCertificate(der)
	require.NoError(c.t, err)
	return &Cert{Certificate: issued, key: key, t: c.t}
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// PEM is the certificate's file.
func (c *Cert) PEM() string { return encode("CERTIFICATE", c.Raw) }

// KeyPEM is the key's file.
func (c *Cert) KeyPEM() string {
	der, err := x509.MarshalPKCS8PrivateKey(c.key)
	require.NoError(c.t, err)
	return encode("PRIVATE KEY", der)
}

// Pair is the certificate as one side of a connection shows it.
func (c *Cert) Pair() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{c.Raw}, PrivateKey: c.key, Leaf: c.Certificate}
}

// Revoke returns the file of a current revocation list.
func (c *Cert) Revoke(revoked ...*Cert) string {
	return c.List(x509.RevocationList{NextUpdate: time.Now().Add(time.Hour)}, revoked...)
}

// List is Revoke for a list with the end and the extensions of template.
func (c *Cert) List(template x509.RevocationList, revoked ...*Cert) string {
	template.Number, template.ThisUpdate = big.NewInt(1), time.Now().Add(-2*time.Hour)
	for _, one := range revoked {
		entry := x509.RevocationListEntry{SerialNumber: one.SerialNumber, RevocationTime: template.ThisUpdate}
		template.RevokedCertificateEntries = append(template.RevokedCertificateEntries, entry)
	}
	der, err := x509.CreateRevocationList(rand.Reader, &template, c.Certificate, c.key)
	require.NoError(c.t, err)
	return encode("X509 CRL", der)
}
