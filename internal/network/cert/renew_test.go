package cert

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testcert"
)

func install(t *testing.T, f Files, ca, cert, key string) {
	t.Helper()
	for path, text := range map[string]string{f.CA: ca, f.Cert: cert, f.Key: key} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	}
}

func ofCluster(name string) testcert.Option {
	return func(c *x509.Certificate) { c.Subject.Organization = []string{name} }
}

func onlyFor(usage x509.ExtKeyUsage) testcert.Option {
	return func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{usage} }
}

func TestUnusableFilesReplaceNothing(t *testing.T) {
	ca, other := testcert.NewRoot(t, "ca"), testcert.NewRoot(t, "ca")
	files, good := In(t.TempDir(), "node-1"), ca.Issue("node-1", ofCluster("shop"))
	install(t, files, ca.PEM(), good.PEM(), good.KeyPEM())
	w, err := NewWatch(files, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	refused := func(why, authorities, cert, key string) {
		t.Helper()
		install(t, files, authorities, cert, key)
		require.ErrorContains(t, w.Refused(), why)
		require.ErrorContains(t, w.Refused(), files.Cert)
		server, client := configs(t, files, files, "node-1") // they are made now, as for a new phase or an operator's call
		state, serverErr, clientErr := shake(t, server, client)
		require.NoError(t, serverErr, why)
		require.NoError(t, clientErr, why)
		require.True(t, good.Equal(state.PeerCertificates[0]), why)
	}
	for why, c := range map[string]*testcert.Cert{
		"unknown authority":       other.Issue("node-1"),
		`certificate of "node-2"`: ca.Issue("node-2"),
		`cluster "crm"`:           ca.Issue("node-1", ofCluster("crm")),
		"expired at":              ca.Issue("node-1", testcert.Valid(-time.Hour, -time.Minute)),
		"not valid before":        ca.Issue("node-1", testcert.Valid(time.Minute, time.Hour)),
		"not for a server":        ca.Issue("node-1", onlyFor(x509.ExtKeyUsageClientAuth)),
		"incompatible key usage":  ca.Issue("node-1", onlyFor(x509.ExtKeyUsageServerAuth)),
		"is valid for db1":        ca.Issue("node-1", func(c *x509.Certificate) { c.DNSNames = []string{"db1"} }),
	} {
		refused(why, ca.PEM(), c.PEM(), c.KeyPEM())
	}
	renewed := ca.Issue("node-1")
	refused("does not match", ca.PEM(), renewed.PEM(), good.KeyPEM())
	refused("no certificate", ca.PEM(), "", renewed.KeyPEM())
	refused("incomplete", ca.PEM(), renewed.PEM()+ca.PEM()[:100], renewed.KeyPEM())
	refused("incomplete", ca.PEM()+other.PEM()[:100], good.PEM(), good.KeyPEM())
	refused("unknown authority", other.PEM(), good.PEM(), good.KeyPEM())

	renewed = other.Issue("node-1")
	install(t, files, other.PEM(), renewed.PEM(), renewed.KeyPEM())
	require.NoError(t, w.Refused(), "an authority may be replaced between two looks")
	require.True(t, renewed.Equal(w.Certificate().Leaf))
}

func TestCertificateIsLoadedWhenItBecomesValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca, files := testcert.NewRoot(t, "ca"), In(t.TempDir(), "db")
		var kept Renewable[tls.Certificate]
		offer := func(c *testcert.Cert) bool {
			install(t, files, "", c.PEM(), c.KeyPEM())
			pair, err := kept.Renew(ReadFile, LoadPair, files.Cert, files.Key)
			return err == nil && c.Equal(pair.Leaf)
		}
		require.True(t, offer(ca.Issue("db", testcert.Valid(-time.Hour, -time.Minute))), "an expired certificate is better than none")
		early := ca.Issue("db", testcert.Valid(time.Minute, time.Hour))
		require.False(t, offer(early))
		<-time.After(time.Minute)
		require.True(t, offer(early))
	})
}

// openssl ca makes a list of version 1 by default.
func TestListOfVersion1(t *testing.T) {
	ca := testcert.NewRoot(t, "ca")
	gone := ca.Issue("gone")
	block, _ := pem.Decode([]byte(ca.Revoke(gone)))
	signed, err := x509.ParseDERCRL(block.Bytes) //nolint:staticcheck // see crl.go
	require.NoError(t, err)
	signed.TBSCertList.Raw, signed.TBSCertList.Version, signed.TBSCertList.Extensions = nil, 0, []pkix.Extension(nil)
	block.Bytes, err = asn1.Marshal(*signed)
	require.NoError(t, err)
	lists, err := LoadLists([][]byte{pem.EncodeToMemory(block)}, nil)
	require.NoError(t, err)
	require.True(t, lists.all[0].revokes(gone.Certificate))
}

func FuzzLoadLists(f *testing.F) {
	ca := testcert.NewRoot(f, "ca")
	block, _ := pem.Decode([]byte(ca.Revoke(ca)))
	f.Add(block.Bytes)
	f.Fuzz(func(t *testing.T, der []byte) {
		inScope(der, ca.Certificate)
		if lists, err := LoadLists([][]byte{pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: der})}, nil); err == nil {
			require.Len(t, lists.all, 1)
			lists.all[0].covers(ca.Certificate, time.Now())
			lists.all[0].isSignedBy(ca.Certificate)
		}
	})
}
