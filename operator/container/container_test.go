package container

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/internal/network/cert"
	"mtm/proto/mtmpb"
)

type environment map[string]string

func TestVariables(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, cert.InitCA(dir, "shop"))
	require.NoError(t, cert.Issue(dir, "node-2"))
	require.NoError(t, os.WriteFile(dir+"/secret", []byte("from a file\n"), 0o600))
	read := func(more environment) (*Config, error) {
		env := environment{"PGDATA": "/data", "MTM_CERT_DIR": dir, "MTM_NODES": "2=mtm-1.mtm:7000, 1=mtm-10.mtm:7433"}
		maps.Copy(env, more)
		return ReadConfig(func(name string) string { return env[name] }, "mtm-1")
	}
	c, err := read(environment{"POSTGRES_PASSWORD_FILE": dir + "/secret", "POSTGRES_USER": `it's \ me`})
	require.NoError(t, err)
	require.Equal(t, []string{"from a file", `it's \ me`, "shop"}, []string{c.password, c.database, c.cluster})
	require.Equal(t, []int{2, 1}, []int{c.self.ID, c.nodes[0].ID})

	env := environment{}
	for _, v := range c.daemonEnv([]string{"MTM_DRAIN_ON_STOP=1s", "MTM_DATA_DIR=/elsewhere", "PGPASSWORD=user's"}) {
		name, value, _ := strings.Cut(v, "=")
		env[name] = value
	}
	require.Subset(t, env, environment{"MTM_DRAIN_ON_STOP": "1s", "MTM_DATA_DIR": "/data/mtm/data", "MTM_PEER_LISTEN": ":7000", "MTM_NODE_ID": "2"})
	require.NotContains(t, env, "PGPASSWORD")
	pg, err := pgconn.ParseConfig(env["MTM_POSTGRES"])
	require.NoError(t, err)
	require.Equal(t, c.database, pg.Database)

	for want, env := range map[string]environment{
		"MTM_NODES is not set":           {"MTM_NODES": ""},
		"given before":                   {"MTM_NODES": "1=a:1 1=b:1"},
		"must be id=host:port":           {"MTM_NODES": "a:1"},
		`MTM_NODE_ID is "3"`:             {"MTM_NODE_ID": "3"},
		"node-1.key so that user":        {"MTM_NODE_ID": "1"},
		"remove one":                     {"POSTGRES_DB": "a", "POSTGRES_DB_FILE": "b"},
		"which is the role of mtmd":      {"POSTGRES_USER": "mtm"},
		"POSTGRES_HOST_AUTH_METHOD is":   {"POSTGRES_HOST_AUTH_METHOD": "peer"},
		`MTM_ROUTE is "all"`:             {"MTM_ROUTE": "all"},
		"an absolute path in the volume": {"PGDATA": "data"},
		`MTM_BACKUP_NODES has "db1"`:     {"MTM_BACKUP_NODES": "db1"},
		`MTM_BACKUP_EVERY is "1s"`:       {"MTM_BACKUP_EVERY": "1s"},
		"needs MTM_RESTORE_FROM":         {"MTM_RESTORE_TIME": "2001-02-03 14:29:00+00"},
		"the offset of its time zone":    {"MTM_RESTORE_FROM": "a", "MTM_RESTORE_TIME": "2001-02-03 14:29:00"},
	} {
		_, err := read(env)
		require.ErrorContains(t, err, want)
	}
}

func TestTheListOfNodesMayChangeButNotThisNode(t *testing.T) {
	file := filepath.Join(t.TempDir(), "nodes")
	list := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }
	list("1=a:1 2=b:1\n")
	c := &Config{}
	require.NoError(t, c.readNodes(func(name string) string { return environment{"MTM_NODES_FILE": file}[name] }, "b"))
	list("3=c:1\n1=a:1\n2=b:1\n")
	require.NoError(t, c.refreshNodes())
	for _, unusable := range []string{"", "1=a:1 2=b", "1=a:1 2=c:1", "1=a:1 3=b:1"} {
		list(unusable)
		require.Error(t, c.refreshNodes(), unusable)
		require.Equal(t, []admin.Node{{ID: 1, Peer: "a:1"}, {ID: 2, Peer: "b:1"}, {ID: 3, Peer: "c:1"}}, c.nodes)
	}
}

func TestOnlyAnUnfinishedFirstStartIsCleared(t *testing.T) {
	for name, v := range map[string]struct {
		files []string
		state volumeState
		kept  bool
	}{
		"new":                   {[]string{"lost+found"}, empty, false},
		"unfinished":            {[]string{"PG_VERSION", creatingMark}, empty, false},
		"of another image":      {[]string{"PG_VERSION", "postmaster.opts"}, plain, true},
		"unfinished, and used":  {[]string{"PG_VERSION", creatingMark, "postmaster.opts"}, plain, true},
		"finished a moment ago": {[]string{"PG_VERSION", "postmaster.pid", creatingMark, preparedMark}, prepared, true},
	} {
		c := &Config{data: t.TempDir()}
		require.NoError(t, os.Mkdir(c.stateDir(), 0o700))
		for _, file := range v.files {
			require.NoError(t, os.WriteFile(filepath.Join(c.data, file), nil, 0o600))
		}
		state, err := c.tidy()
		require.NoError(t, err, name)
		require.Equal(t, v.state, state, name)
		require.Equal(t, v.kept, c.has("PG_VERSION"), name)
		require.False(t, c.has("postmaster.pid") || v.kept && c.has(creatingMark), name)
	}
}

func TestAnotherServersLockFileStays(t *testing.T) {
	c := &Config{data: t.TempDir()}
	for _, file := range []string{"PG_VERSION", "postmaster.opts", "postmaster.pid"} {
		require.NoError(t, os.WriteFile(filepath.Join(c.data, file), nil, 0o600))
	}
	_, err := c.tidy()
	require.ErrorContains(t, err, "another PostgreSQL may be running")
	require.True(t, c.has("postmaster.pid"))
}

// answering is a node that describes its copy.
type answering struct {
	mtmpb.UnimplementedReinitServer
	state *mtmpb.CopyState
	err   error
}

func (a answering) InspectCopy(context.Context, *mtmpb.InspectCopyRequest) (*mtmpb.CopyState, error) {
	return a.state, a.err
}

func TestOnlyEmptyNodesMakeANewCluster(t *testing.T) {
	node := func(phase admin.CopyPhase, blank bool, err error) admin.Node {
		services := admin.Local{}
		mtmpb.RegisterReinitServer(services, answering{state: &mtmpb.CopyState{Phase: mtmpb.CopyPhase(phase), Exists: true, Blank: blank}, err: err})
		return admin.Node{Admin: admin.Over("test", services)}
	}
	fresh, silent := node(admin.CopyWaiting, true, nil), node(0, false, admin.ErrNotReachable)
	for want, nodes := range map[string][]admin.Node{
		"true":                           {fresh, fresh},
		"false":                          {silent, node(admin.CopyMember, false, nil)},
		"may have the cluster's data":    {fresh, silent},
		"has data, and is in no cluster": {fresh, node(admin.CopyWaiting, false, nil)},
	} {
		creates, err := allEmpty(t.Context(), nodes)
		require.Equal(t, want == "true", creates, want)
		if want == "true" || want == "false" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, want)
		}
	}
}
