package recipes

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// startShop starts the manual's cluster.
func startShop(t *testing.T, o testcluster.Options) *testcluster.Cluster {
	o.Database = "shop"
	return testcluster.Start(t, o)
}

// ask runs a query in database shop. where is as in the manual: "-h db1 -p 5432".
func (m *recipe) ask(where, sql string) string {
	m.t.Helper()
	return strings.TrimSpace(m.sh("psql -qAt -v ON_ERROR_STOP=1 " + where + " <<'END'\n" + sql + "\nEND\n"))
}

var dumpKey = regexp.MustCompile(`(?m)^\\(un)?restrict .*$`)

// definitions is the output of pg_dump -s, without the tables that the cluster has started with.
func (m *recipe) definitions(where string) string {
	m.t.Helper()
	m.sh("pg_dump -s -N aged -f definitions.sql " + where)
	return dumpKey.ReplaceAllString(m.file("definitions.sql"), "")
}

func (m *recipe) file(name string) string {
	m.t.Helper()
	text, err := os.ReadFile(filepath.Join(m.dir, name))
	require.NoError(m.t, err)
	return string(text)
}

// loadRichSchema runs the same DDL in the cluster and in a plain database, and gives the definitions of that.
func (m *recipe) loadRichSchema() string {
	m.t.Helper()
	ddl, err := filepath.Abs("testdata/uninstall.sql")
	require.NoError(m.t, err)
	m.sh("createdb -h db1 -p 5432 --maintenance-db postgres plain")
	for _, where := range []string{"-h db2 -p 5433", "-h db1 -p 5432 -d plain"} {
		m.sh(fmt.Sprintf("psql -q -v ON_ERROR_STOP=1 %s -f '%s'", where, ddl))
	}
	return m.definitions("-h db1 -p 5432 plain")
}

// requirePlain fails if a server has anything of mtm, or other definitions than want.
func (m *recipe) requirePlain(id int, want string) {
	m.t.Helper()
	where := fmt.Sprintf("-h db%d -p 5432", id)
	require.Equal(m.t, want, m.definitions(where), "node %d", id)
	require.Empty(m.t, m.ask(where, `SELECT slot_name::text FROM pg_replication_slots UNION ALL SELECT roname FROM pg_replication_origin
		UNION ALL SELECT gid FROM pg_prepared_xacts UNION ALL SELECT setconfig::text FROM pg_db_role_setting
		UNION ALL SELECT rolname FROM pg_roles WHERE rolname = 'mtm_admin' UNION ALL SELECT tgname FROM pg_trigger WHERE tgname ~ 'mtm' OR tgenabled <> 'O'`), "node %d", id)
}

// insertUntilRefused writes orders on these nodes. The result waits for the end, and gives the number of acknowledged rows.
func insertUntilRefused(t *testing.T, nodes ...*testcluster.Node) func() int64 {
	var writers sync.WaitGroup
	var acknowledged atomic.Int64
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(func() { cancel(); writers.Wait() })
	for _, n := range nodes {
		conn, err := n.ConnectErr(ctx)
		require.NoError(t, err)
		writers.Go(func() {
			for !conn.IsClosed() && ctx.Err() == nil {
				if _, err := conn.Exec(ctx, "INSERT INTO orders (note) SELECT 'load' FROM pg_sleep(0.005)"); err == nil {
					acknowledged.Add(1)
				}
			}
			_ = conn.Close(ctx)
		})
	}
	require.Eventually(t, func() bool { return acknowledged.Load() > 10 }, time.Minute, 10*time.Millisecond)
	return func() int64 { writers.Wait(); return acknowledged.Load() }
}

// requireRefusalsToUninstall is for a running cluster of three.
func (m *recipe) requireRefusalsToUninstall() {
	t := m.t
	for command, refusal := range map[string]string{
		"mtmctl uninstall --node 3=db3:7433 --yes":                 "drop-node",
		"mtmctl uninstall --url 'host=db1 port=5432' --yes":        "an mtmd serves this database",
		"mtmctl finish-restore --node 1=db1:7433 --yes":            "belongs to a cluster",
		"mtmctl uninstall --node db1:7433 --node 2=db2:7433 --yes": "also has nodes [3]",
	} {
		out, code := m.try(command)
		require.Equal(t, 4, code, out)
		require.Contains(t, out, refusal)
	}
	_, code := m.try("mtmctl uninstall")
	require.Equal(t, 7, code)
}

func TestUninstall(t *testing.T) {
	t.Parallel()
	c := startShop(t, testcluster.Options{Nodes: 3, MtmdSettings: []string{`drain_on_stop="10m"`}})
	m := openRecipe(t, c, "Uninstall")
	m.replace("sudo -u postgres mtmctl", "mtmctl") // that user may not reach the checkout
	m.replace("host=/var/run/postgresql ", "")
	// A dropped node learns of that by itself, which may take longer on a busy machine than the command waits.
	m.replace("mtmctl drop-node 3", "mtmctl drop-node 3; until mtmctl uninstall --dry-run --only 3 --dev "+c.Dev().Dir()+"; do sleep 0.1; done")
	want := m.loadRichSchema()
	const fill = `INSERT INTO orders DEFAULT VALUES; INSERT INTO items DEFAULT VALUES; INSERT INTO events (at) VALUES ('2020-01-01');
		INSERT INTO ascending DEFAULT VALUES; INSERT INTO dense DEFAULT VALUES;`
	c.Node(1).Psql(fill)
	c.Node(3).Psql(fill + fill + fill)
	require.Equal(t, "1\n2", c.Node(2).Psql("SELECT nextval('tickets') FROM generate_series(1, 2)"))

	m.requireRefusalsToUninstall()

	m.next() // one node
	m.requirePlain(3, want)
	m.ask("-h db3 -p 5432", fill)

	_, err := c.Node(2).Connect().Exec(t.Context(), "BEGIN; INSERT INTO keyless VALUES (1)") // a drain would wait for it
	require.NoError(t, err)
	acknowledged := insertUntilRefused(t, c.Node(1), c.Node(2))
	m.next() // the whole cluster
	rows := fmt.Sprint(acknowledged())
	m.sh("mtmctl verify --url 'host=db1 port=5432' --url 'host=db2 port=5432'")
	for _, id := range []int{1, 2} {
		m.requirePlain(id, want)
		where := fmt.Sprintf("-h db%d -p 5432", id)
		require.Equal(t, "t|t", m.ask(where, "SELECT count(*) >= "+rows+", nextval('tickets') > 2 FROM orders WHERE note = 'load'"))
		require.Equal(t, "t|t|t|t", m.ask(where, `SELECT nextval('orders_id_seq') > (SELECT max(id) FROM orders), nextval('items_id_seq') > (SELECT max(id) FROM items),
			nextval('events_id_seq') > (SELECT max(id) FROM events), nextval('dense_id_seq') > (SELECT max(id) FROM dense)`))
	}
	var repeated struct{ Done bool }
	require.NoError(t, json.Unmarshal([]byte(m.sh("mtmctl uninstall --output json 2>/dev/null")), &repeated))
	require.True(t, repeated.Done)

	const firstDay = "mtmctl init-cluster --cluster dev --node 1=db1:7433"
	const step = "SELECT increment_by FROM pg_sequences WHERE sequencename = 'tickets'"
	m.sh(firstDay)
	require.Equal(t, "16", m.ask("-h db1 -p 5432", step))
	c.Node(1).Psql(fill)
	m.sh("systemctl stop mtmd")
	require.Contains(t, m.sh("mtmctl finish-restore --url 'host=db1 port=5432' --dry-run || true"), "not the restored copy")
	m.sh("systemctl start mtmd")
	m.next() // without mtmd
	m.requirePlain(1, want)
	m.sh("systemctl start mtmd\nuntil mtmctl uninstall --dry-run; do sleep 0.1; done\n" + firstDay)
	require.Equal(t, "16", m.ask("-h db1 -p 5432", step))
}

func TestUninstallRestoredDirectDump(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	m := openShell(t, startShop(t, testcluster.Options{Nodes: 2}))
	m.loadRichSchema()
	for _, where := range []string{"-h db2 -p 5433", "-h db1 -p 5432 -d plain"} { // a dump does not tell these from mtm's FULL and step
		m.ask(where, `DROP TABLE chosen_full, "Odd schema"."full (too)"`)
		m.ask(where, "ALTER SEQUENCE as_stepped INCREMENT BY 5; ALTER TABLE as_stepped_too ALTER id SET INCREMENT 5")
	}
	m.sh(`createdb -h db2 -p 5432 --maintenance-db postgres copy
pg_dump -h db2 -p 5432 shop | psql -q -v ON_ERROR_STOP=1 -h db2 -p 5432 copy
mtmctl uninstall --url 'host=db2 port=5432 dbname=copy' --yes`)
	require.Equal(t, m.definitions("-h db1 -p 5432 plain"), m.definitions("-h db2 -p 5432 copy"))
	m.ask("-h db1 -p 5433", "INSERT INTO orders DEFAULT VALUES") // the node beside it keeps its slot and origins
	m.verify()
}
