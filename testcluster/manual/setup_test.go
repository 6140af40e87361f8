package manual

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// snapshot prints all that setup could change.
const snapshot = `{ getent passwd mtm; find /etc/mtm /etc/postgresql /var/lib/postgresql/*/main/postgresql.auto.conf -type f | sort | xargs md5sum; } || true`

// TestSetupOnAConfiguredMachine installs the tarball beside a PostgreSQL that its operator has configured.
func TestSetupOnAConfiguredMachine(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	p := readPage(t, manualPath)
	byHand := p.take("What setup does", 2)
	s := newSite(t)
	m := s.bootServer("db1")
	m.run(`cp "$DIST"/*.tar.gz .; tar -xf mtm-*.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir
		mkdir certs; cat >certs/pgpass <<'END'
*:*:*:mtm:it's a "p\\ä\:ss"
END
		mtmctl cert bundle --cluster shop --database "Shop's \"db\"" --cert-dir certs --node 1=db1:7433 --node 2=db2:7433
		echo 'local all all peer' >/etc/postgresql/*/main/pg_hba.conf; pg_ctlcluster "$(ls /etc/postgresql)" main reload`)
	m.sql("ALTER SYSTEM SET max_connections = 200; ALTER SYSTEM SET log_statement = 'all'; SELECT pg_reload_conf(); CREATE ROLE mtm LOGIN")
	const setup = "mtmctl setup certs/node-1.bundle"

	before := m.run(snapshot)
	m.fails("mtmctl setup", exitPrecheck, "name this machine's bundle")
	m.fails("mtmctl setup certs/ca.crt", exitUsage, "not a usable bundle")
	m.fails(setup+" --pg-host /nowhere", exitNotReachable, "cannot connect to PostgreSQL")
	m.fails(setup, exitPrecheck, "needs a superuser")
	m.sql("ALTER ROLE mtm SUPERUSER PASSWORD 'other'")
	m.fails(setup, exitPrecheck, "another password")
	m.sql("DROP ROLE mtm")
	for file, message := range map[string]string{"pg_hba.conf": "pg_hba.conf, line 2", "postgresql.conf": "would not start"} {
		m.run("echo 'local = nonsense' >>/etc/postgresql/*/main/" + file)
		m.fails(setup, exitPrecheck, message)
		m.run("sed -i '$d' /etc/postgresql/*/main/" + file)
	}
	m.run("chown root /etc/postgresql/*/main/pg_hba.conf")
	m.fails(setup, exitPrecheck, "does not belong to PostgreSQL's user")
	m.run("chown postgres /etc/postgresql/*/main/pg_hba.conf")
	m.fails(setup+" </dev/null", exitDeclined, "use --yes")
	require.Contains(t, m.run(setup+" --dry-run"), "kept: PostgreSQL: max_connections = 200")
	require.Equal(t, before, m.run(snapshot))

	var result struct {
		Done    bool
		Changes []struct{ Done bool }
		Todo    []string
	}
	require.NoError(t, json.Unmarshal([]byte(m.run("umask 077; "+setup+" --yes --no-restart --output json")), &result))
	require.True(t, result.Done && result.Changes[0].Done)
	require.Contains(t, strings.Join(result.Todo, "\n"), "restart PostgreSQL")
	require.Equal(t, "replica", m.sql("SHOW wal_level"), "also, the superuser still logs in")

	out := m.run(setup)
	require.NotContains(t, out, "ALTER SYSTEM")
	require.Contains(t, out, "is set up")
	require.Equal(t, "logical\n200", m.sql("SHOW wal_level; SHOW max_connections"))
	require.Contains(t, m.run("cat /etc/mtm/mtmd.toml"), `listen = "db1:5433" # the operator's`)
	require.NotContains(t, m.run("cat /var/log/postgresql/*"), "s a \"p")
	m.run(`chmod 600 certs/pgpass; PGPASSFILE=certs/pgpass psql -X -h /var/run/postgresql -p 5432 -U mtm "Shop's \"db\"" -wc ''
		mtmctl init-cluster --cluster shop --cert-dir certs --node 1=db1:7433 --dry-run`)
	m.fails("mtmctl setup certs/node-2.bundle", exitPrecheck, "configures node-1")

	// The page's statements leave nothing for setup but the restart.
	m.run("systemctl stop mtmd")
	m.sql(`ALTER SYSTEM RESET ALL; DROP DATABASE "Shop's ""db"""; DROP ROLE mtm, mtm_direct;`)
	m.sql(byHand[0] + "ALTER ROLE mtm PASSWORD 'chosen';")
	m.run(`echo 'local all postgres peer
` + byHand[1] + `' >/etc/postgresql/*/main/pg_hba.conf
		sed -i '/^postgres/d' /etc/mtm/mtmd.toml; sed -n "/^postgres/s/password=''/password=chosen/p" /usr/local/share/mtm/mtmd.toml >>/etc/mtm/mtmd.toml`)
	out = m.run("mtmctl setup")
	require.Contains(t, out, "--no-block mtmd")
	require.Contains(t, out, "reload, since it has changed")
	require.NotRegexp(t, "CREATE|ALTER SYSTEM SET (wal|max_[cpr])|  \\+ ", out)
}

// TestSetupOnAServerInUse: the gateway admits those whom the server did, and nobody else.
func TestSetupOnAServerInUse(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	s := newSite(t)
	m := s.bootServer("db1")
	m.run(`cp "$DIST"/*.tar.gz .; tar -xf mtm-*.tar.gz -C /usr/local --strip-components=1 --no-overwrite-dir
		mtmctl cert bundle --cluster shop --cert-dir certs --node 1=db1:7433
		printf '%s\n' 'local all postgres peer' 'local all all scram-sha-256' 'host all dba all reject' 'host all clerk all ident' 'host shop all all md5' \
			'hostssl all all all md5' >/etc/postgresql/*/main/pg_hba.conf`)
	m.sql(`CREATE DATABASE shop; CREATE DATABASE crm; CREATE ROLE dba SUPERUSER LOGIN PASSWORD 'x'; CREATE ROLE clerk LOGIN PASSWORD 'x';
		SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD 'x';
		\c shop
		CREATE TABLE keyless (a int)`)
	const setup, cluster = "mtmctl setup certs/node-1.bundle", " --cert-dir certs --node 1=db1:7433"
	before := m.run(snapshot)
	require.Regexp(t, `(?s)\+ host all dba all reject.*MD5 passwords can log in.*will differ: .*crm.*will differ: .*keyless.*to do: .*line 4: .*ident`, m.run(setup+" --dry-run"))
	require.Equal(t, before, m.run(snapshot))
	m.run(setup + " --yes; mtmctl init-cluster --cluster shop" + cluster)

	login := func(user, database string) string {
		return "PGPASSWORD=x psql -X -h db1 -p 5433 -U " + user + " " + database + " -wc ''"
	}
	m.run(login("legacy", "shop"))
	m.run(login("legacy", "crm")) // by the rule for TLS, as on the server
	for _, refused := range []string{login("dba", "shop"), login("clerk", "shop"), "PGSSLMODE=disable " + login("legacy", "crm")} {
		m.fails(refused, 2, "hba_file")
	}

	// An installation of an older release has no rules.
	m.run("rm /etc/mtm/hba.conf; sed -i '/^hba_file/d' /etc/mtm/mtmd.toml; systemctl reload mtmd")
	s.await("the warning", func() bool {
		out, _ := m.try("mtmctl status" + cluster)
		return strings.Contains(out, "hba_file is not set")
	})
	require.Contains(t, m.run("mtmctl setup"), "review /etc/mtm/hba.conf, name it as hba_file")
	m.run("grep -q 'dba all reject' /etc/mtm/hba.conf; " + login("dba", "shop"))
}
