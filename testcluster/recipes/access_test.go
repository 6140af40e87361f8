package recipes

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
	"mtm/testcluster"
)

// accessSite is a cluster in which the recipe has run on node 1. Its clients' password is "secret".
type accessSite struct {
	*recipe
	certs string // an authority for the gateways and their clients
}

func TestRestrictWhoMayConnect(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Nodes: 2, Database: "shop", HBA: []string{
		"hostssl all secure all scram-sha-256", "host all secure all reject", "host all app,dba all scram-sha-256", "host all weak all password",
	}})
	c.Node(1).Psql(`CREATE ROLE dba LOGIN SUPERUSER PASSWORD 'secret'; CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE ROLE weak LOGIN PASSWORD 'secret';
		CREATE ROLE secure LOGIN PASSWORD 'secret'; ALTER ROLE secure SET mtm.route = leader;
		CREATE ROLE certified LOGIN; CREATE ROLE monitor IN ROLE pg_monitor; CREATE ROLE reader IN ROLE pg_read_all_data`)
	s := accessSite{recipe: openRecipe(t, c, "Restrict who may connect"), certs: t.TempDir()}
	require.NoError(t, cert.InitCA(s.certs, "clients"))
	require.NoError(t, cert.Issue(s.certs, "certified"))
	for id := 1; id <= 2; id++ {
		name := fmt.Sprint("db", id)
		require.NoError(t, cert.Issue(s.certs, name))
		s.sh(fmt.Sprintf("# on %s\ncp %s/%[1]s.crt /etc/mtm/server.crt\ncp %[2]s/%[1]s.key /etc/mtm/server.key", name, s.certs))
	}
	s.shim("mtmd", fmt.Sprintf(`exec /proc/%d/exe "$@"`, c.Node(1).Info().MtmdPid))
	s.replace("10.0.1.0/24", "127.0.0.2/32")
	s.replace("10.0.9.5/32", "127.0.0.1/32")
	s.sh("export PGUSER=dba PGPASSWORD=secret")

	earlier := c.Node(1).Connect()
	s.admitted(1, "user=dba sslmode=verify-full channel_binding=require sslrootcert="+filepath.Join(c.Dev().Dir(), "certs", "ca.crt"))
	s.reloading(1, "configuration reloaded", func() { s.next() })
	s.refused(1, "user=postgres", `no entry of the gateway's hba_file for host "127.0.0.2", user "postgres"`)
	s.refused(1, "user=app sslmode=disable", "28000")
	app := s.admitted(1, "user=app")
	require.NoError(t, earlier.Ping(t.Context()))
	require.Regexp(t, fmt.Sprintf(`%d \| app +\| 127.0.0.2 +\| t +\| +2`, app.PgConn().PID()), s.next())
	require.Eventually(t, func() bool { return earlier.Ping(t.Context()) != nil }, time.Minute, 10*time.Millisecond)
	require.NoError(t, app.Ping(t.Context()))

	s.reloading(1, "hba.conf: line 2: invalid address", func() { s.writeRules(1, "host all all all trust\nhost all all nowhere reject") })
	s.refused(1, "user=postgres", "28000")
	s.admitted(1, "user=app")

	s.sessionsAreVisibleAsInPgStatActivity(app)
	s.rulesHoldOnTheLeader()
	s.revocationHoldsOnTheLeader()
	s.certificatesAreFollowed()
	s.verify()
}

// connect opens a session from 127.0.0.2.
func (s accessSite) connect(id int, params string) (*pgx.Conn, error) {
	u, err := url.Parse(s.c.Node(id).URL())
	require.NoError(s.t, err)
	conf, err := pgx.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%s dbname=shop password=secret sslmode=prefer %s", u.Port(), params))
	require.NoError(s.t, err)
	conf.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}).DialContext
	return pgx.ConnectConfig(s.t.Context(), conf)
}

func (s accessSite) admitted(id int, params string) *pgx.Conn {
	s.t.Helper()
	conn, err := s.connect(id, params)
	require.NoError(s.t, err, params)
	s.t.Cleanup(func() { _ = conn.Close(s.t.Context()) })
	return conn
}

func (s accessSite) refused(id int, params, why string) {
	s.t.Helper()
	_, err := s.connect(id, params)
	require.ErrorContains(s.t, err, why, params)
}

// reloading runs act, and waits for a new line of the node's log with the text outcome.
func (s accessSite) reloading(id int, outcome string, act func()) {
	s.t.Helper()
	path := s.c.Node(id).Info().MtmdLog
	count := func() int {
		log, _ := os.ReadFile(path) // a failure shows as a timeout
		return strings.Count(string(log), outcome)
	}
	before := count()
	act()
	require.Eventually(s.t, func() bool { return count() > before }, time.Minute, 10*time.Millisecond, outcome)
}

func (s accessSite) writeRules(id int, rules string) {
	s.sh(fmt.Sprintf("# on db%d\necho '%s' > /etc/mtm/hba.conf\nsystemctl reload mtmd", id, rules))
}

// text runs statements, and returns the first value of the last.
func (s accessSite) text(conn *pgx.Conn, sql string) string {
	s.t.Helper()
	results, err := conn.PgConn().Exec(s.t.Context(), sql).ReadAll()
	require.NoError(s.t, err, sql)
	require.NotEmpty(s.t, results[len(results)-1].Rows, sql)
	return string(results[len(results)-1].Rows[0][0])
}

func (s accessSite) sessionsAreVisibleAsInPgStatActivity(app *pgx.Conn) {
	row := fmt.Sprint(`SELECT concat_ws(' ', usename, datname, host(client_addr) || ':' || client_port, ssl, ssl_version, left(ssl_cipher, 4), via_node, hba_line)
		FROM mtm.sessions WHERE pid = `, app.PgConn().PID())
	whole := fmt.Sprintf("app shop %s t TLSv1.3 TLS_ 2", app.PgConn().Conn().LocalAddr())
	require.Equal(s.t, whole, s.text(app, row))
	require.Equal(s.t, "mine", s.text(app, "SET application_name = mine; SELECT application_name FROM mtm.sessions WHERE pid = pg_backend_pid()"))
	direct := s.c.Node(1).ConnectPg()
	for role, want := range map[string]string{"dba": whole, "monitor": whole, "weak": "app shop", "reader": "app shop"} {
		require.Equal(s.t, want, s.text(direct, "SET ROLE "+role+"; "+row), role)
	}
	_, err := direct.Exec(s.t.Context(), "SET ROLE reader; SELECT mtm.ask('sessions', NULL)")
	require.ErrorContains(s.t, err, "42501")
	require.Equal(s.t, whole, s.text(app, "BEGIN ISOLATION LEVEL REPEATABLE READ; "+row))
	_, err = app.Exec(s.t.Context(), "COMMIT")
	require.NoError(s.t, err)
}

// rulesHoldOnTheLeader makes node 2 the leader, with other rules than node 1.
func (s accessSite) rulesHoldOnTheLeader() {
	const both = "hostssl all certified 127.0.0.2/32 cert\nhost all postgres 127.0.0.1/32 trust\n"
	s.sh(fmt.Sprintf(`# on db2
echo '%[1]shost all app all reject
hostssl all all 127.0.0.0/30 trust' > /etc/mtm/hba.conf
sed -i -e '1i hba_file = "/etc/mtm/hba.conf"' -e '1i client_tls_ca = "%[2]s"' \
	-e '1i client_tls_cert = "/etc/mtm/server.crt"' -e '1i client_tls_key = "/etc/mtm/server.key"' /etc/mtm/mtmd.toml
# on db1
sed -i -e '1i client_tls_ca = "%[2]s"' /etc/mtm/mtmd.toml`, both, filepath.Join(s.certs, "ca.crt")))
	s.reloading(1, "configuration reloaded", func() { s.writeRules(1, both+"host all app,secure,weak 127.0.0.0/30 scram-sha-256") })
	s.reloading(2, "configuration reloaded", func() { s.sh("# on db2\nsystemctl reload mtmd") })
	s.sh("mtmctl switchover 2")

	const routed, mine = " mtm.route=leader", `SELECT concat_ws(' ', client_addr, via_node, ssl, client_dn, hba_line) FROM mtm.sessions WHERE pid = pg_backend_pid()`
	files := cert.In(s.certs, "certified")
	conn := s.admitted(1, fmt.Sprintf("user=certified sslcert=%s sslkey=%s", files.Cert, files.Key)+routed)
	require.Equal(s.t, "127.0.0.2 1 t CN=certified,O=clients 1", s.text(conn, mine))
	s.refused(1, "user=certified sslmode=require"+routed, "requires a valid client certificate")

	s.admitted(2, "user=postgres"+routed)
	s.refused(1, "user=postgres"+routed, "no entry") // by the first node's rules
	s.admitted(2, "user=weak"+routed)
	s.refused(1, "user=weak"+routed, "demands scram-sha-256") // by its method, which only the leader can enforce
	s.admitted(1, "user=app")
	s.refused(1, "user=app"+routed, "rejects connection") // by the leader's rules
	s.refused(1, "user=secure sslmode=disable", `hba_file for host "127.0.0.2", user "secure", database "shop", no encryption`)

	// The leader's PostgreSQL admits role secure only by TLS.
	s.sh(`# on db2
sed -i 's/sslmode=disable/sslmode=prefer/' /etc/mtm/mtmd.toml
cp /etc/mtm/server.{crt,key} /var/lib/postgresql/15/main
chown --reference /var/lib/postgresql/15/main /var/lib/postgresql/15/main/server.{crt,key}
echo 'ssl = on' >> /var/lib/postgresql/15/main/postgresql.auto.conf
systemctl reload postgresql
systemctl restart mtmd`)
	s.c.WaitOnline()
	s.sh("mtmctl switchover 2") // the restart may have moved the leader
	out := s.sh(`psql -At -h db1 -p 5433 -U secure -d "channel_binding=require" -c "` + mine + `"`)
	require.Equal(s.t, "127.0.0.1 1 t 4\n", out)
}

// revocationHoldsOnTheLeader continues rulesHoldOnTheLeader. Only the leader's PostgreSQL has the list.
func (s accessSite) revocationHoldsOnTheLeader() {
	files := cert.In(s.certs, "certified")
	login := fmt.Sprintf("user=certified sslmode=require mtm.route=leader sslcert=%s sslkey=%s", files.Cert, files.Key)
	s.admitted(1, login)
	s.sh(fmt.Sprintf(`# on db2
(cd %s; : > index; printf '[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=9\n' > cnf
openssl ca -config cnf -cert ca.crt -keyfile ca.key -revoke certified.crt
openssl ca -config cnf -cert ca.crt -keyfile ca.key -gencrl) > /var/lib/postgresql/15/main/ca.crl
chown --reference /var/lib/postgresql/15/main /var/lib/postgresql/15/main/ca.crl
echo "ssl_crl_file = 'ca.crl'" >> /var/lib/postgresql/15/main/postgresql.auto.conf
systemctl reload postgresql`, s.certs))
	require.EventuallyWithT(s.t, func(t *assert.CollectT) {
		conn, err := s.connect(1, login)
		if err == nil {
			_ = conn.Close(s.t.Context())
		}
		require.ErrorContains(t, err, "certificate is revoked")
	}, time.Minute, 10*time.Millisecond)
}

func (s accessSite) certificatesAreFollowed() {
	shown := func() string {
		return s.admitted(1, "user=app").PgConn().Conn().(*tls.Conn).ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	s.sh(fmt.Sprintf("# on db1\ncp %s/db2.crt /etc/mtm/server.crt", s.certs))
	require.Equal(s.t, "db1", shown())
	own := cert.In(filepath.Join(s.c.Dev().Dir(), "certs"), "node-2")
	s.sh(fmt.Sprintf("cp %s %[1]s.kept; echo half > %[1]s", own.Cert))
	out := s.sh("mtmctl check || true")
	require.Regexp(s.t, `node 1: cannot load the certificate in client_tls_cert: \S*server.crt`, out)
	require.Regexp(s.t, `node 2: cannot load its certificate: .*node-2.crt`, out)
	s.sh(fmt.Sprintf("mv %s.kept %[1]s\n# on db1\ncp %s/db2.key /etc/mtm/server.key", own.Cert, s.certs))
	require.Equal(s.t, "db2", shown())
}
