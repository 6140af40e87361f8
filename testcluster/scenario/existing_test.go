package scenario

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// TestAnExistingDatabaseBecomesACluster: a database with data and clients becomes a cluster of one, and grows while it is written to.
func TestAnExistingDatabaseBecomesACluster(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoInit: true})
	before := c.Node(1).ConnectPg()
	execSQL(t, before, `CREATE ROLE owner; CREATE TABLE t (id serial PRIMARY KEY, v text); ALTER TABLE t OWNER TO owner;
		INSERT INTO t (v) SELECT 'old' FROM generate_series(1, 1000);
		CREATE TABLE keyless (v int); INSERT INTO keyless VALUES (1), (1);
		CREATE VIEW seen AS SELECT * FROM t; CREATE SEQUENCE fives INCREMENT 5; SELECT nextval('fives')`)
	target := []string{"--cluster", c.Dev().Name(), "--cert-dir", filepath.Join(c.Dev().Dir(), "certs"), "--node", "1=" + c.Node(1).Info().Peer}

	c.Node(1).StopMtmd()
	c.Node(1).StartMtmd("MTM_FAIL_AT=init-installed")
	out, code := mtmctl(t, append([]string{"init-cluster"}, target...)...)
	require.NotZero(t, code, out)
	c.Node(1).KillMtmd()
	c.Node(1).StartMtmd()
	await(t, c, "init-cluster, after the first was undone", func() error {
		if out, code = mtmctl(t, append([]string{"init-cluster"}, target...)...); code != 0 {
			return errors.New(out)
		}
		return nil
	})
	require.Contains(t, out, "warn  direct_sessions", "who is connected already is told of")
	require.Error(t, before.Ping(t.Context()), "and is ended")
	c.Node(1).WaitStatus("online")
	execSQL(t, c.Node(1).Connect(), `UPDATE keyless SET v = 2; CREATE VIEW health AS SELECT * FROM mtm.status()`)
	db := c.Node(1).Connect()
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			if _, err := db.Exec(t.Context(), `INSERT INTO t (v) VALUES ('meanwhile')`); err != nil {
				done <- err
				return
			}
		}
	}()
	out, code = mtmctl(t, append([]string{"add-node", "2=" + c.Node(2).Info().Peer}, target...)...)
	require.Zero(t, code, out)
	close(stop)
	require.NoError(t, <-done)
	for id := 1; id <= 2; id++ {
		require.Equal(t, id, one[int](t, c.Node(id).Connect(), `INSERT INTO t (v) VALUES ('new') RETURNING 1 + (id - 1) % 16`), "its own class of numbers")
		require.Equal(t, (id-1)*5+1, one[int](t, c.Node(id).Connect(), `SELECT nextval('fives') % 80`), "and of fives")
	}
	require.Equal(t, "online", one[string](t, c.Node(2).Connect(), `SELECT status FROM health`))
	login := []string{"PGUSER=" + db.Config().User, "PGPASSWORD=" + db.Config().Password}
	verify := append([]string{"verify", "--settle", "200ms"}, target[2:]...)
	out, code = mtmctlWith(t, login, verify...)
	require.Zero(t, code, out)

	c.ExcuseIncidents("changed public.t:")
	execAll(t, c.Node(2).ConnectPg(), "SET default_transaction_read_only = off", "UPDATE t SET v = 'past the gateway' WHERE id = 7")
	out, code = mtmctlWith(t, login, verify...)
	require.Equal(t, 5, code, out)
	require.Regexp(t, `node 1: .*7.*old.*\s+node 2: .*7.*past the gateway`, out)
}
