package main

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/admin/overview"
	"mtm/internal/network/cert"
)

func TestARenewalKeepsTheHosts(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, cert.InitCA(dir, "shop"))
	issue := func(hosts ...string) []string {
		code, _, errOut := mtmctl(t, append([]string{"cert", "issue", "--dir", dir, "--node", "1"}, hosts...)...)
		require.Zero(t, code, errOut)
		return hostsIn(cert.In(dir, "node-1").Cert)
	}
	require.Equal(t, []string{"node-1", "db1", "10.0.0.1"}, issue("--host", "db1", "--host", "10.0.0.1"))
	require.Equal(t, []string{"node-1", "db1", "10.0.0.1"}, issue())
	require.Equal(t, []string{"node-1", "db9"}, issue("--host", "db9"))
}

func TestAnExpiredAuthorityIssuesNothing(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, cert.InitCA(dir, "shop"))
	require.NoError(t, cert.Issue(dir, cert.AdminName))
	files := cert.In(dir, "ca")
	ca, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	require.NoError(t, err)
	ca.Leaf.NotAfter = time.Now().Add(-time.Minute)
	der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(files.CA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))

	code, _, errOut := mtmctl(t, "cert", "issue", "--dir", dir, "--node", "1")
	require.Equal(t, 1, code)
	require.Contains(t, errOut, replaceAuthority)
	require.NoFileExists(t, cert.In(dir, "node-1").Cert)

	used := survey{files: cert.In(dir, cert.AdminName)}.certificates(t.Context(), overview.Answer{}, true)
	require.Contains(t, used[0].Hint, replaceAuthority)
}
