package recipes

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestBackUpAndRestore(t *testing.T) {
	t.Parallel()
	c := startShop(t, testcluster.Options{Nodes: 3, Locale: "C"}) // not that of mtmctl setup
	backup := openRecipe(t, c, "Back up a cluster")
	backups := filepath.Join(backup.dir, "backup")
	backup.replace("/backup", backups)
	c.Node(1).Psql(`CREATE TABLE orders (id serial PRIMARY KEY); CREATE SEQUENCE tickets; ALTER DATABASE shop SET work_mem = '5MB';
		SET mtm.sequence_mode = monotonic; CREATE TABLE ascending (id serial)`)
	backup.next()
	require.Eventually(t, func() bool {
		_, code := backup.try("psql -h db1 -p 5433 -c 'INSERT INTO orders DEFAULT VALUES'")
		return code == 0
	}, time.Minute, 100*time.Millisecond)
	c.WaitOnline()
	backup.next()
	backup.next()
	for _, name := range []string{"shop.sql", "all.sql"} {
		dump := backup.file(name)
		require.Contains(t, dump, "ALTER DATABASE shop SET work_mem", name)
		require.NotContains(t, dump, "SET default_transaction_read_only TO", name)
		require.NotContains(t, dump, "mtm.", name)
	}
	require.Equal(t, "on", backup.ask("-h db1 -p 5432", "SHOW default_transaction_read_only"))
	c.Node(2).Psql("ALTER DATABASE shop SET default_transaction_read_only = false")
	require.Contains(t, backup.sh("pg_dump -h db2 -p 5433 -s --create"), "SET default_transaction_read_only TO 'false'", "the user's own value")

	c.Node(3).Psql("INSERT INTO orders SELECT nextval('orders_id_seq') FROM generate_series(1, 10)")
	kept := c.Node(1).Psql("SELECT count(*), max(id) FROM orders")
	drop := c.Node(1).Psql("BEGIN; DROP TABLE orders; SELECT pg_current_xact_id(); COMMIT")
	c.Node(2).Psql("CREATE TABLE later (id int); CREATE ROLE later")

	m := openRecipe(t, c, "Restore to a point in time")
	m.replace("/backup", backups)
	// A time could fall before the PREPARE, if mtmd commits something of its own just then.
	m.replace("recovery_target_time = 'YYYY-MM-DD 14:29:00+00'", fmt.Sprintf("recovery_target_xid = %s\nrecovery_target_inclusive = off", drop))
	m.replace("--cluster shop", "--cluster dev")
	m.replace("install -d -o mtm", "install -d")
	m.replace("mtmctl setup", "mtmctl setup --dev "+c.Dev().Dir()+" --dev-node $NODE")
	playDebian(m, "")
	m.next()
	m.next()
	m.awaitMtmd(1)
	out, code := m.try("mtmctl init-cluster --cluster dev --node 1=db1:7433")
	require.Equal(t, 4, code)
	require.Contains(t, out, "mtmctl finish-restore")
	require.NotContains(t, out, "COMMIT PREPARED")
	out = m.next()
	require.Regexp(t, `roll back  mtm-1-.*changes public.orders`, out)
	require.Contains(t, out, "these sequences: public.tickets.")
	require.Equal(t, kept, m.ask("-h db1 -p 5432", "SELECT count(*), max(id) FROM orders"))
	m.next()
	m.sh(strings.Replace(m.blocks[m.ran-1], "db2", "db3", 1))
	m.next()

	_, highest, _ := strings.Cut(kept, "|")
	for _, n := range c.Nodes() {
		require.Equal(t, "t", n.Psql("INSERT INTO orders DEFAULT VALUES RETURNING id > "+highest))
	}
	require.Equal(t, "|monotonic", c.Node(3).Psql("SELECT to_regclass('later'), mode FROM mtm.sequences WHERE seqid = 'ascending_id_seq'::regclass"))
	require.Equal(t, "16", m.ask("-h db2 -p 5432", "SELECT DISTINCT increment_by FROM pg_sequences"))
	m.verify()
}

// awaitMtmd waits until a node's peer port answers.
func (m *recipe) awaitMtmd(id int) {
	m.t.Helper()
	require.Eventually(m.t, func() bool {
		_, code := m.try(fmt.Sprintf("mtmctl status --node %[1]d=db%[1]d:7433", id))
		return code != 3
	}, time.Minute, 50*time.Millisecond)
}

func TestStreamingStandby(t *testing.T) {
	t.Parallel()
	c := startShop(t, testcluster.Options{Nodes: 2})
	m := openRecipe(t, c, "Run a streaming standby")
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	port := m.port("//" + l.Addr().String())
	require.NoError(t, l.Close())
	data, standby := filepath.Join(m.dir, "standby"), "-h 127.0.0.1 -p "+port
	m.replace("/var/lib/postgresql/15/main", data)
	m.replace("systemctl start postgresql", fmt.Sprintf("sudo -u postgres pg_ctl -D %[1]s -l %[1]s.log -o '-p %s' -w -t 120 start", data, port))
	m.replace("psql -d shop", "psql -d shop "+standby)
	pgCtl := testcluster.Program(c.Node(1).Info().PgBin, "pg_ctl")
	t.Cleanup(func() {
		stop := exec.CommandContext(context.Background(), filepath.Join(m.dir, "bin", "sudo"), "-u", "postgres", pgCtl, "-D", data, "-m", "immediate", "stop")
		stop.Dir = m.dir
		if out, err := stop.CombinedOutput(); err != nil {
			t.Errorf("stop the standby: %v: %s", err, out)
		}
	})
	m.next()
	require.Regexp(t, `1 \| standby`, m.next())

	c.Node(2).Psql("CREATE TABLE t (id int); INSERT INTO t VALUES (7); CREATE ROLE reader; GRANT SELECT ON t TO reader")
	require.Eventually(t, func() bool {
		out, _ := m.try("psql -qAt " + standby + " -c 'SET ROLE reader; TABLE t'")
		return out == "7\n"
	}, time.Minute, 50*time.Millisecond)
	require.Equal(t, "standby|{}|{1,2}\n1|f\n2|f\nf\n|\n0", m.ask(standby, `SET ROLE reader; SELECT status, connected, gen_configured FROM mtm.status();
		SELECT id, connected FROM mtm.nodes(); SELECT alive FROM mtm.daemon(); SELECT donor, time_left FROM mtm.recovery();
		SELECT (SELECT count(*) FROM mtm.in_doubt) + (SELECT count(*) FROM mtm.locks)`))
	out, _ := m.try("psql " + standby + ` -c "SELECT mtm.outcome('mtm-1-1-1')"`)
	require.Contains(t, out, "it is a standby")
	m.verify()
}
