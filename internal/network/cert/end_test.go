package cert

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAChainEndsWithItsAuthority(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	public, key, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	issue := func(days int, by *x509.Certificate) *x509.Certificate {
		c := &x509.Certificate{SerialNumber: big.NewInt(int64(days)), NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(0, 0, days)}
		if c.Subject.CommonName = "leaf"; by == nil {
			by, c.Subject.CommonName, c.IsCA, c.BasicConstraintsValid = c, "authority", true, true
		}
		der, err := x509.CreateCertificate(rand.Reader, c, by, public, key)
		require.NoError(t, err)
		c, err = x509.ParseCertificate(der)
		require.NoError(t, err)
		return c
	}
	authority, renewed := issue(5, nil), issue(900, nil)
	leaf, roots := issue(300, authority), x509.NewCertPool()
	shown := &tls.Certificate{Certificate: [][]byte{leaf.Raw}}
	require.Equal(t, leaf.NotAfter, ChainEnd(shown, nil))
	roots.AddCert(authority)
	require.Equal(t, authority.NotAfter, ChainEnd(shown, roots))
	roots.AddCert(renewed)
	require.Equal(t, leaf.NotAfter, ChainEnd(shown, roots))

	text := func(c *x509.Certificate) []byte {
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
	}
	require.Equal(t, renewed.NotAfter, AuthoritiesEnd(slices.Concat(text(renewed), text(authority))))
}
