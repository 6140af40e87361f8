package manual

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

const exitPrecheck = 4

func TestInstallationManual(t *testing.T) {
	p := readPage(t, "../../docs/install.md")
	postgres, certificates := p.take("1. PostgreSQL, on each machine", 2), p.take("2. Certificates, once", 1)[0]
	mtmd, cluster := p.take("3. mtmd, on each machine", 1)[0], p.take("4. The cluster", 2)
	more, upgrade := p.take("One more node", 2), p.take("Upgrading mtmd", 1)[0]
	require.ElementsMatch(t, []string{"Two nodes and a referee", "User objects in schema mtm"}, slices.Collect(maps.Keys(p.blocks)),
		"sections whose commands this test does not run")
	s := newSite(t)
	prepare := func(id int) *machine {
		m := s.newMachine(id)
		m.setUpPostgres(postgres[0], postgres[1])
		m.shell(mtmd)
		return m
	}

	s.run(certificates)
	db1, _, db3 := prepare(1), prepare(2), prepare(3)
	require.Contains(t, s.run(cluster[0]), "dry run: nothing was changed")
	refusesCaptureAsStandby(s, db3, cluster[0])
	require.Contains(t, s.run(cluster[1]), `cluster "shop" has 3 nodes`)
	s.query(1, `CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2)`)
	for id := 1; id <= 3; id++ {
		s.query(id, `ALTER DATABASE shop OWNER TO app`)
		s.query(id, `ALTER DATABASE shop SET work_mem = '5MB'`)
	}

	s.run("mtmctl cert issue --dir certs --node 4 --host db4")
	db4 := prepare(4)
	dryRun, _, _ := strings.Cut(more[0], "\n")
	db4.setHBA("local shop all scram-sha-256\n")
	db4.sql("SELECT pg_reload_conf()")
	if out, code := s.try(dryRun); s.superuser != "mtm" { // who gets in by peer
		require.Equal(t, exitPrecheck, code, out)
		require.Contains(t, out, "FAIL  copy_logins")
	}
	db4.setHBA(postgres[1])
	db4.sql("SELECT pg_reload_conf()")
	addsNode4(s, more[0])

	s.run("mtmctl drop-node 4")
	db4.stopMtmd(syscall.SIGTERM)
	require.NoError(t, os.RemoveAll(db4.path("var/lib/mtm")))
	require.NoError(t, os.Mkdir(db4.path("var/lib/mtm"), 0o700))
	db4.sql(more[1])
	db4.startMtmd()
	addsNode4(s, more[0])

	db1.shell(upgrade)
	s.await("node 1", func() bool { out, _ := s.try("mtmctl status"); return strings.Count(out, " online ") == 3 })
	require.Equal(t, "2", s.query(1, "SELECT count(*) FROM public.orders"))
	warnsOfCaptureAsStandby(s, db3)
}

// query runs SQL through the gateway of a node, as the page's role mtm.
func (s *site) query(id int, sql string) string {
	s.t.Helper()
	return strings.TrimSpace(s.run(fmt.Sprintf("psql -h db%d -p 5433 -U mtm shop -Atq -v ON_ERROR_STOP=1 <<'END'\n%s\nEND", id, sql)))
}

func addsNode4(s *site, block string) {
	out := s.run(block)
	require.Contains(s.t, out, "node 4 is added")
	require.NotContains(s.t, out, "could not be checked")
	require.Equal(s.t, "2|app|5MB", s.query(4,
		`SELECT (SELECT count(*) FROM public.orders), datdba::regrole, current_setting('work_mem') FROM pg_database WHERE datname = 'shop'`))
	require.Contains(s.t, s.run("PGUSER=mtm mtmctl verify --quiet"), "4 nodes, 1 tables, 2 rows: equal")
}

const (
	anyStandby = "ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf();"
	noStandby  = "ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf();"
	asStandby  = "(mtm_capture) a synchronous standby"
)

func refusesCaptureAsStandby(s *site, m *machine, dryRun string) {
	m.sql(anyStandby)
	out, code := s.try(dryRun)
	require.Equal(s.t, exitPrecheck, code, out)
	require.Contains(s.t, out, asStandby)
	m.sql(noStandby)
}

func warnsOfCaptureAsStandby(s *site, m *machine) {
	m.sql(anyStandby)
	s.await("the warning", func() bool { return strings.Contains(s.run("mtmctl status"), asStandby) })
	require.Contains(s.t, m.read("log"), asStandby)
	m.sql(noStandby)
}
