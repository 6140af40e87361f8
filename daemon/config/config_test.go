package config

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
)

const goodConfig = `
node_id = 2
cluster = "shop"
data_dir = "/var/lib/mtm"
postgres = "host=/run/postgresql dbname=shop"
tls_ca = "%[1]s/ca.crt"
tls_cert = "%[1]s/node-2.crt"
tls_key = "%[1]s/node-2.key"
[peers]
1 = "10.0.0.1:7433"
`

// writeConfig writes a good file with more at its head, and gives its path.
func writeConfig(t *testing.T, more string) string {
	t.Helper()
	dir := certificates(t, "shop", "node-2")
	text := more + "\n" + fmt.Sprintf(goodConfig, dir)
	file := filepath.Join(dir, "mtmd.toml")
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

// certificates makes an authority, and certificates of these names.
func certificates(t *testing.T, cluster string, names ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	require.NoError(t, cert.InitCA(dir, cluster))
	for _, n := range names {
		require.NoError(t, cert.Issue(dir, n))
	}
	return dir
}

func certificateFlags(dir, name string) []string {
	f := cert.In(dir, name)
	return []string{"--tls-ca=" + f.CA, "--tls-cert=" + f.Cert, "--tls-key=" + f.Key}
}

func load(t *testing.T, file string, args ...string) (Config, error) {
	t.Helper()
	fs := pflag.NewFlagSet("mtmd", pflag.ContinueOnError)
	AddFlags(fs)
	require.NoError(t, fs.Parse(args))
	return Load(file, fs)
}

func TestFlagWinsOverEnvironmentOverFile(t *testing.T) {
	file := writeConfig(t, `log_level = "warn"`)
	c, err := load(t, file)
	require.NoError(t, err)
	require.Equal(t, "warn", c.LogLevel)
	require.EqualValues(t, 2, c.NodeID)
	require.Equal(t, "10.0.0.1:7433", c.Peers[1])
	require.Equal(t, 50*time.Millisecond, c.HeartbeatSend)

	t.Setenv("MTM_LOG_LEVEL", "error")
	c, err = load(t, file)
	require.NoError(t, err)
	require.Equal(t, "error", c.LogLevel)

	c, err = load(t, file, "--log-level", "debug")
	require.NoError(t, err)
	require.Equal(t, "debug", c.LogLevel)
}

func TestWrongConfigurationIsNamed(t *testing.T) {
	for _, c := range []struct{ more, want string }{
		{"lisen = \"x:1\"", "unknown setting lisen"},
		{"listen = \"nowhere\"", "setting listen"},
		{"health_listen = \":5433\"", `line 1: setting health_listen is ":5433", and listen is "127.0.0.1:5433"`},
		{"peer_listen = \"db1:0\"", "line 1: setting peer_listen"},
		{"log_level = \"loud\"", "setting log_level"},
		{"heartbeat_recv_timeout = \"60ms\"", "setting heartbeat_recv_timeout"},
		{"heartbeat_send_timeout = \"80ms\"", "at most 70 ms"},
		{"client_tls_cert = \"x\"", "client_tls_key"},
		{"client_tls_cert = \"/not/there.crt\"\nclient_tls_key = \"/not/there.key\"", "client_tls_cert and client_tls_key: open /not/there.crt"},
		{"log_format = \"xml\"", "setting log_format is \"xml\""},
		{"max_workers = 1", "max_workers"},
		{"journal_retention = \"16 bananas\"", "16 bananas"},
		{"journal_retention = \"-1GB\"", "journal_retention"},
		{"journal_retention_time = \"-1s\"", "journal_retention_time"},
		{"permit_timeout = \"10\"", "setting permit_timeout is \"10\": it must be a duration with its unit"},
		{"permit_timeout = 10", "setting permit_timeout"},
		{"max_workers = \"many\"", "setting max_workers is \"many\""},
		{"trust_remote = \"maybe\"", "setting trust_remote"},
		{"this is not TOML", "configuration file"},
	} {
		_, err := load(t, writeConfig(t, c.more))
		require.ErrorContains(t, err, c.want, c.more)
	}
	_, err := load(t, writeConfig(t, ""), "--node-id", "17")
	require.ErrorContains(t, err, "setting node_id is 17")
	_, err = load(t, writeConfig(t, ""), "--tls-ca", "/not/there")
	require.ErrorContains(t, err, "mtmctl cert issue")
	_, err = load(t, filepath.Join(t.TempDir(), "absent.toml"))
	require.ErrorContains(t, err, "absent.toml")
}

// A setting that pgx cannot read is told of without the password, wherever that has spaces.
func TestWrongPostgresHidesThePassword(t *testing.T) {
	for _, text := range []string{"password = 'secret' port=x", "password = secret port=0", "password=my secret host=x", "password = 'secret", "postgres://u:se/secret@h:x/d"} {
		_, err := load(t, writeConfig(t, ""), "--postgres", text)
		require.ErrorContains(t, err, "setting postgres: ", text)
		require.NotContains(t, err.Error(), "secret", text)
	}
	_, err := load(t, writeConfig(t, ""), "--postgres", "host=h sslmode=verify-full sslrootcert=/not/there")
	require.ErrorContains(t, err, "open /not/there")
}

// What the other nodes would refuse is told before they do.
func TestCertificateMustBeThisNodes(t *testing.T) {
	for _, c := range []struct {
		cluster, name string
		want          string
	}{
		{"shop", "node-3", `is the certificate of "node-3", and this is "node-2"`},
		{"mtm", "node-2", `setting cluster is "shop", but`},
		{"", "node-2", ""},
	} {
		_, err := load(t, writeConfig(t, ""), certificateFlags(certificates(t, c.cluster, c.name), c.name)...)
		if c.want == "" {
			require.NoError(t, err)
			continue
		}
		require.ErrorContains(t, err, c.want)
	}
	_, err := load(t, writeConfig(t, ""), "--tls-ca", filepath.Join(certificates(t, "shop"), "ca.crt"))
	require.ErrorContains(t, err, "do not fit together")
	_, err = load(t, writeConfig(t, ""), "--postgres", "user=mtm shop")
	require.ErrorContains(t, err, "setting postgres")
}

func TestExampleConfigurationIsValid(t *testing.T) {
	text, err := os.ReadFile("../../packaging/mtmd.toml")
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "mtmd.toml")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	_, err = load(t, file, certificateFlags(certificates(t, "shop", "node-1"), "node-1")...)
	require.NoError(t, err)
}

// A referee needs no PostgreSQL, no number and no clients; a node is told where its referee is by the same setting.
func TestARefereeNeedsFewSettings(t *testing.T) {
	dir := certificates(t, "mtm", "referee", "node-2")
	args := append([]string{"--data-dir=/d"}, certificateFlags(dir, "referee")...)
	c, err := load(t, "", append(args, "--referee")...)
	require.NoError(t, err)
	require.True(t, c.IsReferee())
	_, err = load(t, "", append(args[1:], "--referee")...)
	require.ErrorContains(t, err, "setting data_dir is empty: a referee needs it")
	_, err = load(t, "", append(args, "--referee", "--log-format=xml")...)
	require.ErrorContains(t, err, "setting log_format")

	_, err = load(t, "", append(certificateFlags(dir, "node-2"), "--data-dir=/d", "--referee")...)
	require.ErrorContains(t, err, `certificate of "node-2", and this is "referee"`)

	c, err = load(t, writeConfig(t, `referee = true`), append(args, "--cluster=mtm")...)
	require.NoError(t, err)
	require.True(t, c.IsReferee())
	c, err = load(t, writeConfig(t, `referee = false`))
	require.NoError(t, err)
	require.Empty(t, c.Referee)
	c, err = load(t, writeConfig(t, `referee = "db3:7433"`))
	require.NoError(t, err)
	require.False(t, c.IsReferee())
	_, err = load(t, writeConfig(t, `referee = "db3"`))
	require.ErrorContains(t, err, "setting referee is")
}
