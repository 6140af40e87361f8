package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
	"mtm/sql/gateway/hba"
)

func TestAccessIsReadWithItsFiles(t *testing.T) {
	file, server := writeConfig(t, ""), cert.In(certificates(t, "clients", "server"), "server")
	rules := func(text string) []string {
		path := filepath.Join(t.TempDir(), "hba.conf")
		require.NoError(t, os.WriteFile(path, []byte("# rules\n"+text), 0o600))
		return []string{"--hba-file=" + path}
	}
	secure := []string{"--client-tls-cert=" + server.Cert, "--client-tls-key=" + server.Key}

	c, err := load(t, file)
	require.NoError(t, err)
	require.Equal(t, hba.Access{StartupTimeout: time.Minute, ChannelBinding: true}, c.Access)
	c, err = load(t, file, slices.Concat(rules("hostssl all all all cert"), secure, []string{"--client-tls-ca=" + server.CA, "--max-client-connections=7"})...)
	require.NoError(t, err)
	require.Len(t, c.Access.Rules, 1)
	require.Equal(t, server, c.ClientTLS)
	require.Equal(t, 7, c.Access.MaxClients)
	_, err = load(t, file, rules("hostssl all all all cert")...)
	require.NoError(t, err, "the certificate and the authorities may be PostgreSQL's")
	c, err = load(t, file, "--proxy-from=10.0.0.5, 10.1.0.0/16,::1")
	require.NoError(t, err)
	require.Equal(t, "[10.0.0.5/32 10.1.0.0/16 ::1/128]", fmt.Sprint(c.Access.Proxies))

	for want, args := range map[string][]string{
		"hba.conf: line 2: the connection type local": rules("local all all peer"),
		"hba.conf: the file has no rules":             rules(""),
		"setting hba_file: open /not/there":           {"--hba-file=/not/there"},
		`setting proxy_from: "lb" is neither`:         {"--proxy-from=lb"},
		"is a directory":                              {"--hba-file=" + t.TempDir()},
		"contains no certificate":                     slices.Concat(secure, []string{"--client-tls-ca=" + server.Key}),
		"setting max_client_connections is -1":        {"--max-client-connections=-1"},
		"setting max_pending_connections is -1":       {"--max-pending-connections=-1"},
		"setting authentication_timeout is 0s":        {"--authentication-timeout=0s"},
	} {
		_, err := load(t, file, args...)
		require.ErrorContains(t, err, want)
	}
}
