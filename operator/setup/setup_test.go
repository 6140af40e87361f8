package setup

import (
	"context"
	"errors"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
)

// The changes to PostgreSQL and the service are tested in testcluster/manual.

func quiet(string) {}

func makeBundles(t *testing.T, dir string) *Plan {
	t.Helper()
	p, err := PlanBundles(Site{Dir: dir, Cluster: "shop", Nodes: map[int]string{1: "db1:7000", 2: "[::1]:7433"}, Referee: "db3:7433"})
	require.NoError(t, err)
	require.NoError(t, p.Apply(t.Context(), quiet))
	return p
}

func bundle(t *testing.T, dir, name string) *Bundle {
	t.Helper()
	b, err := ReadBundle(filepath.Join(dir, name+".bundle"))
	require.NoError(t, err)
	return b
}

func TestBundlesAreRepeatable(t *testing.T) {
	dir := t.TempDir()
	makeBundles(t, dir)
	first := bundle(t, dir, "node-1")
	require.Empty(t, makeBundles(t, dir).Changes)
	require.Equal(t, first.Password, bundle(t, dir, "node-2").Password)
	require.Empty(t, bundle(t, dir, "referee").Password)

	p, err := PlanBundles(Site{Dir: dir, Nodes: map[int]string{1: "moved:7433"}})
	require.NoError(t, err)
	require.NoError(t, p.Apply(t.Context(), quiet))
	moved := bundle(t, dir, "node-1")
	require.NotEqual(t, first.Cert, moved.Cert)
	require.Equal(t, []string{"shop", first.CA, first.Password}, []string{moved.Cluster, moved.CA, moved.Password})

	_, err = PlanBundles(Site{Dir: dir, Cluster: "other"})
	require.ErrorIs(t, err, ErrRefused)
}

func TestConfigurationIsCompleted(t *testing.T) {
	b := &Bundle{Cluster: "shop", Node: 1, Address: "db1:7000", Referee: "db3:7433", Database: `a "b'`, Password: "\\ \t'<ä\""}
	complete := func(text string) (*configFile, error) {
		path := filepath.Join(t.TempDir(), "mtmd.toml")
		if text != "" {
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		}
		c, err := readConfig(path)
		if err == nil {
			err = c.complete(newPlan(), b, Server{}.conninfo())
		}
		if err != nil {
			return nil, err
		}
		require.NoError(t, os.WriteFile(path, c.completed(), 0o600))
		return readConfig(path)
	}

	_, err := complete("\na = " + strings.Repeat("[", 800_000))
	require.ErrorContains(t, err, "mtmd.toml, line 2: more than 500 keys")

	c, err := complete("")
	require.NoError(t, err)
	require.Subset(t, c.values, map[string]string{
		"node_id": "1", "listen": "0.0.0.0:5433", "peer_listen": "0.0.0.0:7000", "peer_advertise": "db1:7000", "referee": "db3:7433", "data_dir": "/var/lib/mtm",
	})
	login, err := pgx.ParseConfig(c.values["postgres"])
	require.NoError(t, err)
	require.Equal(t, []string{b.Database, b.Password}, []string{login.Database, login.Password})

	const own = "node_id = 1 # mine\r\ndata_dir = '/srv'\r\n[peers]\r\n2 = 'x:1'"
	c, err = complete("\uFEFF" + own)
	require.NoError(t, err)
	require.True(t, strings.HasSuffix(string(c.text), "\n"+own))
	require.Subset(t, c.values, map[string]string{"data_dir": "/srv", "referee": "db3:7433"})
	require.NotContains(t, c.values, "listen", "a node that listens on loopback must not be exposed")

	c, err = complete("node_id = 1\njournal_retention = 32GB\ntrust_remote = off")
	require.NoError(t, err, "it reads what mtmd reads")
	require.Subset(t, c.values, map[string]string{"journal_retention": "32GB", "trust_remote": "false"})

	for text, message := range map[string]string{
		"referee = on": "configures referee", "hba_file = ['x']": "line 1: setting hba_file is a list", "listen = 'db1'": "host:port",
		"node_id = 2": "configures node-2", "referee = true": "configures referee", "node_id = 0": "contradicts", "cluster = 'x'": `cluster "x"`, "\na b": "line 2",
	} {
		_, err := complete(text)
		require.ErrorIs(t, err, ErrRefused, text)
		require.ErrorContains(t, err, message)
	}
}

func inspectReferee(t *testing.T, b *Bundle, dir string) (*Machine, error) {
	t.Helper()
	self, err := user.Current()
	require.NoError(t, err)
	t.Setenv("PATH", "") // no mtmd
	config := filepath.Join(dir, "mtmd.toml")
	if _, err := os.Stat(config); err != nil {
		require.NoError(t, os.WriteFile(config, []byte("data_dir = '"+dir+"/data'\n"), 0o600))
	}
	return Inspect(t.Context(), Options{Bundle: b, Config: config, User: self.Username})
}

func TestInterruptedSetupIsCompleted(t *testing.T) {
	certs := t.TempDir()
	makeBundles(t, certs)
	b := bundle(t, certs, "referee")
	const changes = 5
	for done := range changes {
		dir := t.TempDir()
		m, err := inspectReferee(t, b, dir)
		require.NoError(t, err)
		require.Len(t, m.Changes, changes)
		m.Changes[done].apply = func(context.Context) error { return errors.New("crash") }
		require.ErrorContains(t, m.Apply(t.Context(), quiet), "crash")

		m, err = inspectReferee(t, b, dir)
		require.NoError(t, err)
		require.Len(t, m.Changes, changes-done)
		require.NoError(t, m.Apply(t.Context(), quiet))
		name, _, err := cert.In(filepath.Join(dir, "certs"), "referee").Owner()
		require.NoError(t, err)
		require.Equal(t, "referee", name)
	}
}

func TestInstalledCertificateIsKept(t *testing.T) {
	certs, other, dir := t.TempDir(), t.TempDir(), t.TempDir()
	makeBundles(t, certs)
	makeBundles(t, other)
	old := bundle(t, certs, "referee")
	issued := time.Now().Unix()
	require.Eventually(t, func() bool { return time.Now().Unix() > issued }, time.Minute, 20*time.Millisecond) // certificates count in seconds
	require.NoError(t, cert.Issue(certs, "referee", "db3"))
	makeBundles(t, certs)
	m, err := inspectReferee(t, bundle(t, certs, "referee"), dir)
	require.NoError(t, err)
	require.NoError(t, m.Apply(t.Context(), quiet))

	m, err = inspectReferee(t, old, dir)
	require.NoError(t, err)
	require.Empty(t, m.Changes)
	require.Contains(t, m.Kept[0], "newer")
	_, err = inspectReferee(t, bundle(t, other, "referee"), dir)
	require.ErrorContains(t, err, "another certificate authority")
}

func TestDamagedBundlesAreRefused(t *testing.T) {
	dir := t.TempDir()
	makeBundles(t, dir)
	for message, damage := range map[string]func(*Bundle){
		"format is 2":       func(b *Bundle) { b.Format = 2 },
		"is for node-2":     func(b *Bundle) { b.Node = 2 },
		"does not match":    func(b *Bundle) { b.Key = bundle(t, dir, "node-2").Key },
		"unknown authority": func(b *Bundle) { b.CA = "" },
		"missing port":      func(b *Bundle) { b.Address = "db1" },
	} {
		b := bundle(t, dir, "node-1")
		damage(b)
		require.ErrorContains(t, b.check(), message)
	}
}

func TestRestartCommand(t *testing.T) {
	const debian, other = "/etc/postgresql/17/main/postgresql.conf", "/var/lib/pgsql/17/data/postgresql.conf"
	for _, c := range []struct{ config, cgroup, want string }{
		{debian, "0::/system.slice/system-postgresql.slice/postgresql@17-main.service\n", "systemctl restart postgresql@17-main.service"},
		{debian, "0::/\n", "pg_ctlcluster 17 main restart"},
		{other, "0::/system.slice/postgresql-17.service\n", "systemctl restart postgresql-17.service"},
		{other, "0::/system.slice/patroni.service\n", ""},
		{other, "0::/user.slice/user-0.slice/session-1.scope\n", ""},
	} {
		require.Equal(t, c.want, strings.Join(restartCommand(c.config, c.cgroup), " "))
	}
}

func TestOperatorsVariablesDoNotChooseTheServer(t *testing.T) {
	t.Setenv("PGPORT", "1")
	t.Setenv("PGPASSWORD", "the superuser's")
	t.Setenv("PGUSER", "operator")
	config, err := parseAsService("host=/nowhere", "no-such-user")
	require.NoError(t, err)
	require.EqualValues(t, DefaultPort, config.Port)
	require.Equal(t, []string{"no-such-user", ""}, []string{config.User, config.Password})
	require.Equal(t, "operator", os.Getenv("PGUSER"))
}
