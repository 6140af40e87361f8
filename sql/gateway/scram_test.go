package gateway

import (
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/sql/gateway/hba"
)

// giveToPostgres copies a secret file to where PostgreSQL may read it.
func giveToPostgres(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	path := filepath.Join(pg.Dir, filepath.Base(file))
	require.NoError(t, os.WriteFile(path, text, 0o600))
	require.NoError(t, testpg.Chown(path))
	return path
}

// libpqLogin logs in with psql, and returns its output: whether PostgreSQL's connection has TLS, or the error.
func libpqLogin(t *testing.T, h *harness, params string, env ...string) string {
	cmd := exec.CommandContext(t.Context(), testpg.Program("psql"), "-XAtw", "-c", "select ssl from pg_stat_ssl where pid = pg_backend_pid()",
		fmt.Sprintf("host=127.0.0.1 port=%d dbname=postgres connect_timeout=30 %s", h.port, params))
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	require.NotNil(t, cmd.ProcessState, "%v", err)
	return string(out)
}

func TestSCRAMWithTLSOnBothSides(t *testing.T) {
	ca := newAuthority(t)
	front, _ := ca.issue("gateway")
	_, files := ca.issue("postgres")
	access := hba.Access{Certificate: front, ChannelBinding: true}
	backend := &tls.Config{InsecureSkipVerify: true}
	plain := startWith(t, access)
	plain.prepend(t, "postgresql.conf", fmt.Sprintf("ssl = on\nssl_cert_file = '%s'\nssl_key_file = '%s'", giveToPostgres(t, files.Cert), giveToPostgres(t, files.Key)))
	plain.prepend(t, "pg_hba.conf", "hostssl all secure,unknown all scram-sha-256\nhost all secure all reject")
	plain.run(t, "create role secure login password 'secret'", "drop role secure")
	always := startWith(t, access, func(c *Config) { c.BackendTLS = backend })
	unoffered := startWith(t, hba.Access{Certificate: front}, func(c *Config) { c.BackendTLS = backend })
	access.BackendTLS = backend
	onDemand := startWith(t, access)

	for i, c := range []struct {
		h            *harness
		params, want string
	}{
		{always, "user=secure", "t\n"},
		{always, "user=secure channel_binding=require", "t\n"},
		{always, "user=secure channel_binding=disable", "t\n"},
		{always, "user=secure sslmode=disable", "t\n"},
		{always, "user=secure sslmode=require password=wrong", `password authentication failed for user "secure"`},
		{always, "user=unknown sslmode=require", `password authentication failed for user "unknown"`},
		{plain, "user=scrammer channel_binding=require", "f\n"},
		{plain, "user=secure", "pg_hba.conf rejects connection"},
		{onDemand, "user=secure", "t\n"},
		{onDemand, "user=secure options=-cwork_mem=99", "t\n"},
		{onDemand, "user=scrammer", "f\n"},
		{unoffered, "user=secure sslmode=require", "t\n"},
		{unoffered, "user=secure sslmode=require channel_binding=require", "channel binding is required"},
	} {
		out := libpqLogin(t, c.h, c.params, "PGPASSWORD=secret")
		if len(c.want) == len("t\n") {
			require.Equal(t, c.want, out, "case %d", i)
		}
		require.Contains(t, out, c.want, "case %d", i)
	}
}
