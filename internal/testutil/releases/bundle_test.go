package releases_test

import (
	"crypto/x509"
	"encoding/pem"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/releases"
	"mtm/operator/setup"
)

// A machine may be set up long after its bundle was made, and the directory of certificates gets more bundles.
func TestBundlesOpenWhole(t *testing.T) {
	for _, r := range releases.All {
		if r.Bundle != 0 {
			t.Run(string(r.Name), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { readBundles(t, r) }) })
		}
	}
}

// readBundles sets its fake clock to a day on which the certificates are valid.
func readBundles(t *testing.T, r releases.Release) {
	block, _ := pem.Decode([]byte(r.Read(t, releases.CertDir+"/ca.crt")))
	authority, err := x509.ParseCertificate(block.Bytes)
	require.NoError(t, err)
	<-time.After(time.Until(authority.NotBefore.AddDate(1, 0, 0)))

	dir := r.Unpack(t, releases.CertDir)
	read := func(file releases.Part) *setup.Bundle {
		b, err := setup.ReadBundle(filepath.Join(dir, string(file)))
		require.NoError(t, err)
		return b
	}
	for _, file := range []releases.Part{"node-1.bundle", "referee.bundle"} {
		requireJSON(t, r.Read(t, releases.CertDir+"/"+file), read(file))
	}
	first := read("node-1.bundle")
	require.Equal(t, r.Bundle, first.Format)
	require.Equal(t, []string{"shop", "db1:7433", "db3:7433"}, []string{first.Cluster, first.Address, first.Referee})

	plan, err := setup.PlanBundles(setup.Site{Dir: dir, Nodes: map[int]string{2: "db2:7433"}, Referee: "db3:7433"})
	require.NoError(t, err)
	require.NoError(t, plan.Apply(t.Context(), func(string) {}))
	second := read("node-2.bundle")
	require.Equal(t, []string{first.Cluster, first.CA, first.Password}, []string{second.Cluster, second.CA, second.Password})
}
