package admission

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
	"mtm/internal/testutil/testcert"
	"mtm/internal/testutil/testpg"
	"mtm/sql/gateway/hba"
)

var pg = &testpg.Server{}

func TestMain(m *testing.M) { testpg.Main(m, nil, pg) }

// site is a Keeper before the server, whose settings are reset when the test ends.
type site struct {
	*Keeper
	t          *testing.T
	root, node *testcert.Cert
}

func newSite(t *testing.T) site {
	s := site{t: t, root: testcert.NewRoot(t, "root")}
	s.node = s.root.Issue("node-1")
	s.Keeper = New(Settings{}, s.node.Pair)
	t.Cleanup(func() { require.NoError(t, pg.Exec("postgres", "ALTER SYSTEM RESET ALL")) })
	s.configure()
	return s
}

func (s site) use(query hba.Query) error {
	conn, err := pgx.Connect(s.t.Context(), pg.DSN("postgres"))
	require.NoError(s.t, err)
	defer func() { _ = conn.Close(s.t.Context()) }()
	return query(s.t.Context(), conn)
}

// configure changes settings, and returns when the server has reloaded them and their files.
func (s site) configure(settings ...string) {
	loaded := func() (at time.Time) {
		require.NoError(s.t, s.use(func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT pg_conf_load_time()").Scan(&at)
		}))
		return at
	}
	before := loaded()
	for _, setting := range settings {
		require.NoError(s.t, pg.Exec("postgres", "ALTER SYSTEM SET "+setting))
	}
	require.NoError(s.t, pg.Exec("postgres", "SELECT pg_reload_conf()"))
	require.Eventually(s.t, func() bool { return loaded().After(before) }, time.Minute, time.Millisecond)
}

// write makes a file in the server's data directory, and returns its path.
func (s site) write(name, text string) string {
	path := filepath.Join(pg.Dir, "data", name)
	require.NoError(s.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
	require.NoError(s.t, testpg.Chown(path))
	return path
}

func (s site) writePair(name string, c *testcert.Cert) cert.Files {
	return cert.Files{Cert: s.write(name+".crt", c.PEM()), Key: s.write(name+".key", c.KeyPEM())}
}

func (s site) now() hba.TLS {
	t := s.Access().Secure(s.use)
	require.NoError(s.t, t.Stale)
	return t
}

func (s site) shows(want *testcert.Cert, problem string) {
	s.t.Helper()
	require.True(s.t, want.Equal(s.now().Certificate.Leaf), "it shows %v", s.now().Certificate.Leaf.Subject)
	if problem == "" {
		require.Empty(s.t, s.Problems())
	} else {
		require.Contains(s.t, fmt.Sprint(s.Problems()), problem)
	}
}

func TestWhichCertificateIsShown(t *testing.T) {
	s := newSite(t)
	s.shows(s.node, "")

	s.write("server.crt", s.root.Issue("locked").PEM())
	s.write("server.key", "a key that needs a passphrase")
	s.configure("ssl = on")
	s.shows(s.node, "cannot load the certificate in ssl_cert_file: server.crt, server.key")

	for _, name := range []string{"first", "renewed"} {
		c := s.root.Issue(name)
		s.writePair("server", c)
		s.shows(c, "")
		s.writePair("server", s.root.Issue("old", testcert.Valid(-time.Hour, -time.Minute)))
		s.shows(c, "expired at")
		require.NoError(t, os.Remove(s.write("server.key", "")))
		s.shows(c, "server.key: file does not exist")
	}

	own := s.root.Issue("own")
	s.Set(Settings{Files: s.writePair("own", own)})
	s.shows(own, "")
	own = s.root.Issue("own")
	s.writePair("own", own)
	s.shows(own, "")
	s.Set(Settings{Files: s.writePair("early", s.root.Issue("own", testcert.Valid(time.Hour, 2*time.Hour)))})
	s.shows(own, "cannot load the certificate in client_tls_cert")
}

func TestSettingsOfTheServerApply(t *testing.T) {
	s := newSite(t)
	rules, err := hba.Parse("hostssl all all all cert")
	require.NoError(t, err)
	s.Set(Settings{Access: hba.Access{Rules: rules}})
	require.Equal(t, hba.TLS{Certificate: s.node.Pair(), ServerKnown: true}, s.now())
	require.Contains(t, fmt.Sprint(s.Problems()), "line 1 of hba_file demands a client certificate")

	s.writePair("server", s.node)
	s.write("ca.crt", s.root.PEM())
	s.configure("ssl = on", "ssl_ca_file = 'ca.crt'", "ssl_min_protocol_version = 'TLSv1.3'", "ssl_ciphers = 'ECDHE+AESGCM'")
	want := s.now()
	require.True(t, want.ServerHasTLS && want.OnlyTLS13 && want.OnlyAEAD && want.ClientCAs != nil, "%+v", want)
	require.Empty(t, s.Problems())

	want.Stale = errors.New("down")
	require.Equal(t, want, s.Access().Secure(func(hba.Query) error { return want.Stale }))

	if pg.HasSetting("ssl_sni", "on") {
		s.configure("ssl_sni = on")
		require.Nil(t, s.now().ClientCAs)
	}
}

func (s site) serverAdmits(c *testcert.Cert) bool {
	conf, err := pgx.ParseConfig(pg.DSN("postgres"))
	require.NoError(s.t, err)
	conf.TLSConfig = &tls.Config{InsecureSkipVerify: true, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.Pair(), nil }}
	conn, err := pgx.ConnectConfig(s.t.Context(), conf)
	return err == nil && conn.Close(s.t.Context()) == nil
}

func (s site) gatewayAdmits(c *testcert.Cert) bool {
	return s.now().Revocation.Check([]*x509.Certificate{c.Certificate}, time.Now()) == nil
}

// partFor makes a list be only for the certificates that name url as the place of their list.
func partFor(url string) x509.RevocationList {
	value := []byte(url)
	for _, tag := range []byte{0x86, 0xa0, 0xa0, 0x30} {
		value = append([]byte{tag, byte(len(value))}, value...)
	}
	return x509.RevocationList{NextUpdate: time.Now().Add(time.Hour), ExtraExtensions: []pkix.Extension{{Id: []int{2, 5, 29, 28}, Critical: true, Value: value}}}
}

func TestRevocationIsAsInPostgreSQL(t *testing.T) {
	s := newSite(t)
	root, between := s.root, s.root.Issue("between", testcert.Authority)
	app := between.Issue("app", func(c *x509.Certificate) { c.CRLDistributionPoints = []string{"http://ca.invalid/1"} })
	s.writePair("server", s.node)
	s.write("ca.crt", between.PEM()+root.PEM())
	for _, c := range []struct {
		name, lists string
		admitted    bool
	}{
		{"another is revoked", root.Revoke() + between.Revoke(between.Issue("other")), true},
		{"it is revoked", root.Revoke() + between.Revoke(app), false},
		{"its authority is revoked", root.Revoke(between) + between.Revoke(), false},
		{"no list of its authority", root.Revoke(), false},
		{"no list of the root", between.Revoke(), false},
		{"the list has expired", root.Revoke() + between.List(x509.RevocationList{NextUpdate: time.Now().Add(-time.Hour)}), false},
		{"the list is forged", root.Revoke() + testcert.NewRoot(t, "between").Revoke(), false},
		{"its part of the list", root.Revoke() + between.List(partFor("http://ca.invalid/1")), true},
		{"another part of the list", root.Revoke() + between.List(partFor("http://ca.invalid/2")), false},
	} {
		s.write("ca.crl", c.lists)
		s.configure("ssl = on", "ssl_ca_file = 'ca.crt'", "ssl_crl_file = 'ca.crl'")
		require.Equal(t, c.admitted, s.serverAdmits(app), c.name)
		require.Equal(t, c.admitted, s.gatewayAdmits(app), c.name)
	}
}

func TestListsThatCannotBeReadAdmitNobodyNew(t *testing.T) {
	s := newSite(t)
	foreign := testcert.NewRoot(t, "foreign")
	app, gone, guest := s.root.Issue("app"), s.root.Issue("gone"), foreign.Issue("guest")
	admitted := func() string {
		var names []string
		for _, c := range []*testcert.Cert{app, gone, guest} {
			if s.gatewayAdmits(c) {
				names = append(names, c.Subject.CommonName)
			}
		}
		return strings.Join(names, " ")
	}
	s.writePair("server", s.node)
	s.write("ca.crt", s.root.PEM())
	s.Set(Settings{Files: cert.Files{CA: s.write("own-ca.crt", s.root.PEM()+foreign.PEM())}})
	s.configure("ssl = on", "ssl_ca_file = 'ca.crt'", "ssl_crl_dir = 'lists'")
	require.Equal(t, "guest", admitted(), "the server's lists are not about an authority that only the gateway trusts")

	s.write("lists/0123abcd.r0", "half a fi")
	require.Empty(t, admitted())
	s.write("lists/0123abcd.r0", s.root.Revoke())
	s.write("lists/README", "no list")
	require.Equal(t, "app gone guest", admitted())
	s.write("lists/0123abcd.r0", s.root.Revoke(gone))
	s.write("lists/4567abcd.r0", foreign.Revoke(guest))
	require.Equal(t, "app", admitted())
	require.Empty(t, s.Problems())

	s.write("lists/0123abcd.r0", s.root.Revoke()[:100])
	require.Equal(t, "app", admitted(), "the previous list stays")
	require.Contains(t, fmt.Sprint(s.Problems()), "cannot load a revocation list: lists/0123abcd.r0")

	s.configure("ssl_crl_dir = 'ca.crt'", "ssl_crl_file = 'base'") // each is of the other kind
	require.Empty(t, admitted())
	require.Len(t, s.Problems(), 2)
}
