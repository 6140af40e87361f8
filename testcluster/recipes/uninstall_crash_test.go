package recipes

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin"
	"mtm/operator/uninstall"
	"mtm/sql/schema"
	"mtm/testcluster"
)

var errCutOff = errors.New("cut off")

// cutOff is a node that one step of the command does not reach.
type cutOff struct {
	admin.Uninstaller
	at string
}

func (c cutOff) unless(step string, do func() error) error {
	if c.at == step {
		return errCutOff
	}
	return do()
}

func (c cutOff) HoldCommits(ctx context.Context, hold bool) error {
	return c.unless("hold", func() error { return c.Uninstaller.HoldCommits(ctx, hold) })
}

func (c cutOff) ForgetCluster(ctx context.Context) error {
	return c.unless("forget", func() error { return c.Uninstaller.ForgetCluster(ctx) })
}

func (c cutOff) SettlePrepared(ctx context.Context, d schema.Decisions) error {
	return c.unless("settle", func() error { return c.Uninstaller.SettlePrepared(ctx, d) })
}

func (c cutOff) RemoveInstallation(ctx context.Context, r schema.Removal) error {
	return c.unless("remove", func() error { return c.Uninstaller.RemoveInstallation(ctx, r) })
}

func TestUninstallContinuesAfterAFailureAtEachStep(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := startShop(t, testcluster.Options{Nodes: 3})
	m := openShell(t, c)
	want := m.loadRichSchema()
	c.Node(3).Psql("SELECT nextval('tickets'), nextval('tickets'); BEGIN; INSERT INTO orders (note) VALUES ('xa'); PREPARE TRANSACTION 'xa'")
	out, code := m.try("mtmctl uninstall --yes")
	require.Equal(t, 4, code)
	require.Contains(t, out, "--commit or --rollback")

	nodes, done, err := c.Dev().AdminNodes()
	require.NoError(t, err)
	defer done()
	for _, step := range []string{"hold", "forget", "settle", "remove"} {
		var servers []uninstall.Server
		for _, n := range nodes {
			servers = append(servers, uninstall.Server{Name: n.Peer, Uninstaller: n.Admin.Uninstaller()})
		}
		servers[0].Uninstaller = cutOff{servers[0].Uninstaller, step}
		plan, err := uninstall.NewPlan(t.Context(), servers, uninstall.Options{Decisions: schema.Decisions{Commit: []string{"xa"}}, Progress: func(string) {}})
		require.NoError(t, err, step)
		require.Empty(t, plan.Problems, step)
		require.ErrorIs(t, plan.Run(t.Context()), errCutOff, step)
		if step == "hold" {
			c.Node(2).Psql("INSERT INTO orders DEFAULT VALUES")
		}
	}
	c.Node(1).KillMtmd()
	m.sh("mtmctl uninstall --yes --dev " + c.Dev().Dir())
	for id := 1; id <= 3; id++ {
		m.requirePlain(id, want)
	}
	require.Equal(t, "2|3", m.ask("-h db1 -p 5432", "SELECT count(*), nextval('tickets') FROM orders"))
	m.sh("mtmctl verify --url 'host=db1 port=5432' --url 'host=db2 port=5432' --url 'host=db3 port=5432'")
}
