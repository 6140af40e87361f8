package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/cert"
	"mtm/sql/gateway"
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
	require.Equal(t, gateway.Access{StartupTimeout: time.Minute}, c.Access)
	c, err = load(t, file, slices.Concat(rules("hostssl all all all cert"), secure, []string{"--client-tls-ca=" + server.CA, "--max-client-connections=7"})...)
	require.NoError(t, err)
	require.Len(t, c.Access.Rules, 1)
	require.NotNil(t, c.Access.ClientCAs)
	require.Equal(t, 7, c.Access.MaxClients)
	c, err = load(t, file, "--proxy-from=10.0.0.5, 10.1.0.0/16,::1")
	require.NoError(t, err)
	require.Equal(t, "[10.0.0.5/32 10.1.0.0/16 ::1/128]", fmt.Sprint(c.Access.Proxies))

	for want, args := range map[string][]string{
		"hba.conf: line 2: the connection type local":     rules("local all all peer"),
		"hba.conf: the file has no rules":                 rules(""),
		"hba.conf: line 2: hostssl needs client_tls_cert": rules("hostssl all all all md5"),
		"line 2: client certificates need client_tls_ca":  slices.Concat(rules("hostssl all all all cert"), secure),
		"setting hba_file: open /not/there":               {"--hba-file=/not/there"},
		`setting proxy_from: "lb" is neither`:             {"--proxy-from=lb"},
		"is a directory":                                  {"--hba-file=" + t.TempDir()},
		"client_tls_ca needs client_tls_cert":             {"--client-tls-ca=" + server.CA},
		"contains no certificate":                         slices.Concat(secure, []string{"--client-tls-ca=" + server.Key}),
		"setting max_client_connections is -1":            {"--max-client-connections=-1"},
		"setting max_pending_connections is -1":           {"--max-pending-connections=-1"},
		"setting authentication_timeout is 0s":            {"--authentication-timeout=0s"},
	} {
		_, err := load(t, file, args...)
		require.ErrorContains(t, err, want)
	}
}
