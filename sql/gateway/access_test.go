package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
	"mtm/sql/gateway/hba"
)

// authority signs certificates for a test.
type authority struct {
	t   *testing.T
	dir string
}

func newAuthority(t *testing.T) authority {
	a := authority{t: t, dir: t.TempDir()}
	require.NoError(t, cert.InitCA(a.dir, "test"))
	return a
}

func (a authority) issue(name string) (*tls.Certificate, cert.Files) {
	require.NoError(a.t, cert.Issue(a.dir, name))
	files := cert.In(a.dir, name)
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	require.NoError(a.t, err)
	return &pair, files
}

func (a authority) pool() *x509.CertPool {
	text, err := os.ReadFile(cert.In(a.dir, "").CA)
	require.NoError(a.t, err)
	pool := x509.NewCertPool()
	require.True(a.t, pool.AppendCertsFromPEM(text))
	return pool
}

func rules(t *testing.T, text string) hba.Rules {
	parsed, err := hba.Parse(text)
	require.NoError(t, err)
	return parsed
}

// startWith is start for a gateway with that Access.
func startWith(t *testing.T, a hba.Access, change ...func(*Config)) *harness {
	h := start(t, change...)
	h.SetAccess(a)
	return h
}

// visitor is a client. Its password is "secret", its database "postgres".
type visitor struct {
	user   string
	from   byte // the last byte of its address on loopback; 0: 1
	tls    bool
	cert   *tls.Certificate
	params string // further keywords of the connection string
}

func (v visitor) connect(t *testing.T, h *harness) (*pgconn.PgConn, error) {
	conf, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=%s password=secret dbname=postgres sslmode=disable %s", h.port, v.user, v.params))
	require.NoError(t, err)
	conf.DialFunc = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, max(v.from, 1))}}).DialContext
	if v.tls || v.cert != nil {
		conf.TLSConfig = &tls.Config{InsecureSkipVerify: true}
	}
	if v.cert != nil {
		conf.TLSConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return v.cert, nil }
	}
	conn, err := pgconn.ConnectConfig(bg, conf)
	if err == nil {
		t.Cleanup(func() { _ = conn.Close(bg) })
	}
	return conn, err
}

// expect logs in, and requires an error with the text refusal; empty: success.
func (v visitor) expect(t *testing.T, h *harness, refusal string) {
	t.Helper()
	conn, err := v.connect(t, h)
	if refusal != "" {
		require.ErrorContains(t, err, refusal, "%+v", v)
		return
	}
	require.NoError(t, err, "%+v", v)
	require.NoError(t, conn.Ping(bg))
	require.NoError(t, conn.Close(bg))
}

func TestRulesDecideWhoGetsIn(t *testing.T) {
	ca := newAuthority(t)
	server, _ := ca.issue("server")
	own, _ := ca.issue("postgres")
	other, _ := ca.issue("other")
	forged, _ := newAuthority(t).issue("postgres")
	h := startWith(t, hba.Access{Certificate: server, ClientCAs: ca.pool(), Rules: rules(t, `
		host      all         +outer_group all           reject
		hostssl   postgres    all          127.0.0.2/32  scram-sha-256
		hostnossl all         all          127.0.0.3/32  md5
		host      all         all          127.0.0.4/32  password
		hostssl   all         all          127.0.0.5/32  cert
		hostssl   all         all          127.0.0.6/32  scram-sha-256 clientcert=verify-ca
		host      all         all          127.0.0.7/32  trust
		host      replication all          127.0.0.8/32  trust
		host      all         all          127.0.0.9/32  gss`)})
	h.run(t, "create role outer_group; create role inner_group in role outer_group; create role member login in role inner_group",
		"drop role member, inner_group, outer_group")
	const logical = "replication=database"
	const noEntry, weaker, noCert = "no entry of the gateway's hba_file", "which PostgreSQL did not ask for", "requires a valid client certificate"
	for v, refusal := range map[visitor]string{
		{user: "postgres"}:        `for host "127.0.0.1", user "postgres", database "postgres", no encryption (SQLSTATE 28000)`,
		{user: "member", from: 7}: "rejects connection",

		{user: "scrammer", from: 2, tls: true}:                             "",
		{user: "scrammer", from: 2, tls: true, params: "password=wrong"}:   "28P01",
		{user: "scrammer", from: 2, tls: true, params: "dbname=template1"}: noEntry,
		{user: "scrammer", from: 2}:                                        noEntry,
		{user: "md5er", from: 2, tls: true}:                                weaker,
		{user: "postgres", from: 2, tls: true}:                             weaker,
		{user: "postgres", from: 2, tls: true, params: "work_mem=bad"}:     weaker, // the setting never reaches PostgreSQL

		{user: "md5er", from: 3}:            "",
		{user: "scrammer", from: 3}:         "",
		{user: "plainer", from: 3}:          weaker,
		{user: "md5er", from: 3, tls: true}: noEntry,
		{user: "plainer", from: 4}:          "",
		{user: "postgres", from: 4}:         weaker,
		{user: "scrammer", from: 9}:         weaker,

		{user: "postgres", from: 5, cert: own}:    "",
		{user: "postgres", from: 5, cert: other}:  "certificate authentication failed",
		{user: "postgres", from: 5, cert: forged}: noCert,
		{user: "postgres", from: 5, tls: true}:    noCert,
		{user: "scrammer", from: 6, cert: other}:  "",
		{user: "scrammer", from: 6, cert: forged}: noCert,

		{user: "postgres", from: 7}:                           "",
		{user: "scrammer", from: 7, params: "password=wrong"}: "28P01", // trust does not waive what PostgreSQL asks for
		{user: "postgres", from: 7, params: "replication=on"}: noEntry,
		{user: "postgres", from: 8}:                           noEntry,

		{user: "scrammer", from: 2, tls: true, params: logical}:    "",
		{user: "scrammer", from: 2, params: logical}:               noEntry,
		{user: "postgres", from: 2, tls: true, params: logical}:    weaker,
		{user: "postgres", from: 5, cert: own, params: logical}:    "",
		{user: "postgres", from: 5, cert: forged, params: logical}: noCert,
		{user: "member", from: 7, params: logical}:                 "rejects connection",
		{user: "postgres", from: 8, params: logical}:               noEntry, // the keyword replication means physical
	} {
		v.expect(t, h, refusal)
	}
	_, err := visitor{user: "postgres", from: 8, params: "replication=on"}.connect(t, h)
	require.NoError(t, err)

	for c, subject := range map[*tls.Certificate]string{own: "CN=postgres,O=test", forged: ""} {
		conn, err := visitor{user: "postgres", from: 7, cert: c}.connect(t, h)
		require.NoError(t, err)
		require.NoError(t, conn.Ping(bg))
		byPID := map[int32]OpenSession{}
		for _, s := range h.Sessions() {
			byPID[s.PID] = s
		}
		s := byPID[int32(conn.PID())]
		require.Equal(t, conn.Conn().LocalAddr().String(), s.Client.Addr.String())
		require.Equal(t, subject, s.Subject)
		require.Equal(t, 8, s.RuleLine)
	}
}

// fromAfar is a connection that seems to come from another machine.
type fromAfar struct{ net.Conn }

func (fromAfar) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1} }

func TestTrustRuleAdmitsRemoteClient(t *testing.T) {
	h := start(t)
	for want, a := range map[string]hba.Access{"28000": {}, "": {Rules: rules(t, "host all postgres 192.0.2.0/24 trust")}} {
		h.SetAccess(a)
		client, server := net.Pipe()
		h.background(func() { h.connection(t.Context(), fromAfar{server}) })
		conf, err := pgconn.ParseConfig(h.url("postgres"))
		require.NoError(t, err)
		conf.DialFunc = func(context.Context, string, string) (net.Conn, error) { return client, nil }
		_, err = pgconn.ConnectConfig(bg, conf)
		require.Equal(t, want, code(err))
		_ = client.Close()
	}
}
