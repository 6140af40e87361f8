package manual

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Exit codes of mtmctl.
const (
	exitUsage        = 2
	exitNotReachable = 3
	exitPrecheck     = 4
	exitDeclined     = 7
)

func TestInstallationManual(t *testing.T) {
	t.Parallel()
	p := readPage(t, manualPath, upgradePath)
	three, first, more := p.take("Three nodes", 3), p.take("First steps", 1), p.take("One more node", 3)
	upgrade, renew, byHand := p.take("Upgrading mtmd", 2), p.take("Renewing a certificate", 2), p.take("What setup does", 2)
	stopped := p.take("With all nodes stopped", 3)
	elsewhere := []string{"Two nodes and a referee", "User objects in schema mtm", "PostgreSQL's own port", "From 0.7.0", newAuthority, newPassword, newAddress}
	require.ElementsMatch(t, elsewhere, slices.Collect(maps.Keys(p.blocks)), "sections whose blocks this test does not run")
	s := newSite(t)
	db1, _, db3 := s.bootServer("db1"), s.bootServer("db2"), s.bootServer("db3")

	out := s.follow(three[:2]...)
	require.Contains(t, out, `node-3 of cluster "shop" is set up`)
	require.NotContains(t, out, strings.TrimSpace(s.operator.run("cut -d : -f 5 certs/pgpass")))
	refusesCaptureAsStandby(s, db3)
	out = s.follow(three[2])
	require.Contains(t, out, `cluster "shop" has 3 nodes`)
	require.NotContains(t, out, "warn")
	require.Contains(t, s.follow(first...), "hello from node 1")
	for id := 1; id <= 3; id++ {
		s.query(id, `ALTER DATABASE shop OWNER TO app; ALTER DATABASE shop SET work_mem = '5MB'`)
	}
	require.Equal(t, "nothing to change\n", db1.run("mtmctl setup node-1.bundle"))
	require.Equal(t, "nothing to change\n", db1.run("mtmctl setup"))
	require.Equal(t, "mtm 600\nmtm 600\nmtm 700\n", db1.run("stat -c '%U %a' /etc/mtm/mtmd.toml /etc/mtm/certs/node-1.key /var/lib/mtm"))

	renewsCertificate(s, db1, renew)
	addsNode4(s, more, byHand[1])

	before := db1.run("cat /run/units/mtmd.pid")
	require.Contains(t, s.follow(upgrade...), "The previous version is still running")
	require.NotEqual(t, before, db1.run("cat /run/units/mtmd.pid"))
	require.Equal(t, "hello from node 1", s.query(1, "TABLE greeting"))
	s.follow(stopped...)
	require.Equal(t, "hello from node 1", s.query(3, "TABLE greeting"))
	db1.run("systemctl reload mtmd")
	s.await("the reload", func() bool { return strings.Contains(db1.run("cat /var/log/mtmd.log"), "configuration reloaded") })
	drainsOnStop(s, db3)
	warnsOfCaptureAsStandby(s, db1) // which makes its commits slow, but now the majority needs it

	require.Contains(t, db1.run("dpkg --purge mtm"), "/var/lib/mtm is kept")
	db1.run(`[ ! -e /usr/bin/mtmd ] && [ ! -e "/proc/$(cat /run/units/mtmd.pid)" ] && [ -s /etc/mtm/mtmd.toml ] && [ -n "$(ls /var/lib/mtm)" ]`)
}

// drainsOnStop commits a transaction after the stopping unit has begun to turn sessions away.
func drainsOnStop(s *site, m *machine) {
	m.run(`PGPASSFILE=../operator/certs/pgpass PGHOST=` + m.name + ` PGPORT=5433 PGUSER=mtm psql -X -v ON_ERROR_STOP=1 shop <<'END'
BEGIN;
INSERT INTO greeting VALUES ('drained');
\! systemctl stop mtmd >/dev/null 2>&1 & while psql -X shop -c ''; do :; done
COMMIT;
END
systemctl stop mtmd`)
	require.Equal(s.t, "1", s.query(2, "SELECT count(*) FROM greeting WHERE text = 'drained'"))
}

func renewsCertificate(s *site, db1 *machine, blocks []string) {
	require.Contains(s.t, s.follow(blocks...), "install the certificate of node-1")
	require.Equal(s.t, s.operator.run("cat certs/node-1.crt"), db1.run("cat /etc/mtm/certs/node-1.crt"))
}

func addsNode4(s *site, blocks []string, hbaLine string) {
	db4 := s.bootServer("db4")
	s.follow(blocks[:2]...)

	// The line of release 0.1.0 is too narrow for add-node, and setup mends that.
	db4.run("sed -i 's/^" + strings.Join(strings.Fields(hbaLine), " ") + "$/local shop all scram-sha-256/' /etc/postgresql/*/main/pg_hba.conf")
	db4.run("sed -i '/^local *all *all *peer/d' /etc/postgresql/*/main/pg_hba.conf")
	db4.sql("SELECT pg_reload_conf()")
	dryRun, _, _ := strings.Cut(blocks[2], "\n")
	s.operator.fails(dryRun, exitPrecheck, "FAIL  copy_logins")
	db4.run("mtmctl setup")

	out := s.follow(blocks[2])
	require.Contains(s.t, out, "node 4 is added")
	require.NotContains(s.t, out, "could not be checked")
	require.Equal(s.t, "1|app|5MB", s.query(4,
		`SELECT (SELECT count(*) FROM public.greeting), datdba::regrole, current_setting('work_mem') FROM pg_database WHERE datname = 'shop'`))
	require.Contains(s.t, s.operator.run("mtmctl verify --quiet"), "4 nodes, 1 table, 1 row: equal")

	s.operator.run("mtmctl drop-node 4 --yes")
	s.operator.run(`MTM_NODES="$MTM_NODES 4=db4:7433" mtmctl reinit 4 --yes; mtmctl verify --quiet; mtmctl drop-node 4 --yes`)
	s.query(1, "CREATE DATABASE later; DROP DATABASE later") // which is refused while a node is being added
}

const (
	anyStandby = "ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf();"
	noStandby  = "ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf();"
	asStandby  = "(mtm_capture) a synchronous standby"
)

func refusesCaptureAsStandby(s *site, m *machine) {
	m.sql(anyStandby)
	s.operator.fails("mtmctl init-cluster --cluster shop --dry-run", exitPrecheck, asStandby)
	m.sql(noStandby)
}

func warnsOfCaptureAsStandby(s *site, m *machine) {
	m.sql(anyStandby)
	s.await("the warning", func() bool { out, _ := s.operator.try("mtmctl status"); return strings.Contains(out, asStandby) })
	require.Contains(s.t, m.run("cat /var/log/mtmd.log"), asStandby)
	m.sql(noStandby)
}

func TestRefereeManual(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	blocks := readPage(t, manualPath).take("Two nodes and a referee", 3)
	s := newSite(t)
	db1, db2, db3 := s.boot("db1"), s.boot("db2"), s.boot("db3")
	db3.chooseAddresses()
	db3.run("mount -t tmpfs tmpfs /usr/lib/postgresql")
	s.operator.run("make dist; dpkg -i dist/mtm_*.deb")
	s.follow(blocks[0])
	require.Equal(t, []string{"db1", "db2", "db3"}, machinesOf(blocks[1]))
	require.Contains(t, db3.run(blocks[1]), `referee of cluster "shop" is set up`)
	require.NotContains(t, db3.run("dpkg-deb --field mtm*.deb Depends Pre-Depends Recommends Suggests"), "postgres")
	require.Equal(t, "nothing to change\n", db3.run("systemctl is-active mtm-referee; mtmctl setup referee.bundle"))

	for _, m := range []*machine{db1, db2} {
		m.createPostgres()
		require.Contains(t, m.run(blocks[1]), `referee = "db3:7433"`)
	}
	require.Contains(t, s.follow(blocks[2]), `cluster "shop" has 2 nodes`)
	s.query(1, "CREATE TABLE t AS SELECT 7 AS n")
	require.Equal(t, "7", s.query(2, "TABLE t"))
}
