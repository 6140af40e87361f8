package gateway

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mtm/sql/gateway/internal/login"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// run runs statements straight in PostgreSQL, and undo when the test ends.
func (h *harness) run(t testing.TB, sql, undo string) {
	t.Helper()
	_, err := h.fake.pool.Exec(bg, sql)
	require.NoError(t, err)
	h.fake.catalog.version.Add(1)
	t.Cleanup(func() {
		_, err := h.fake.pool.Exec(bg, undo)
		require.NoError(t, err)
	})
}

// prepend puts lines before those of a configuration file of PostgreSQL until the test ends.
func (h *harness) prepend(t *testing.T, file, lines string) {
	path := filepath.Join(pg.Dir, "data", file)
	old, err := os.ReadFile(path)
	require.NoError(t, err)
	load := func(text string) {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		const loaded = "select (extract(epoch from pg_conf_load_time()) * 1e6)::int8"
		now := h.direct(t, "select (extract(epoch from clock_timestamp()) * 1e6)::int8")
		h.direct(t, "select pg_reload_conf()::int")
		require.Eventually(t, func() bool { return h.direct(t, loaded) > now }, time.Minute, 5*time.Millisecond)
	}
	load(lines + "\n" + string(old))
	t.Cleanup(func() { load(string(old)) })
}

func bySocket(c *Config) { c.Backend = filepath.Join(pg.Dir, fmt.Sprintf(".s.PGSQL.%d", pg.Port)) }

// enter gives the SQLSTATE with which a login fails; empty: it succeeds.
func enter(t *testing.T, url string) string {
	conn, err := pgconn.Connect(bg, url)
	if err == nil {
		require.NoError(t, conn.Close(bg))
	}
	return code(err)
}

func TestGatewayDoesNotLendItsSystemUser(t *testing.T) {
	h := start(t, bySocket, func(c *Config) { c.TrustRemote = true })
	me, err := user.Current()
	require.NoError(t, err)
	h.run(t, "create role lent login superuser password 'secret'; create role lenders; create role grouped login in role lenders", "drop role lent, grouped, lenders")
	h.prepend(t, "pg_ident.conf", fmt.Sprintf("lend %s lent\nlend %[1]s grouped", me.Username))
	h.prepend(t, "pg_hba.conf", "local postgres lent scram-sha-256\nlocal all lent,+lenders peer map=lend\nlocal replication lent peer map=lend")
	for login, want := range map[string]string{
		"lent@%s/template1?":                  "28000",
		"lent@%s/postgres?replication=true":   "28000",
		"grouped@%s/postgres?":                "28000",
		"lent:secret@%s/postgres?":            "",
		"lent:secret@%s/postgres?work_mem=99": "",
		"lent:wrong@%s/postgres?work_mem=99":  "28P01",
		"postgres@%s/template1?":              "", // trust; a superuser is no member of lenders
		"postgres@%s/template1?work_mem=99":   "",
	} {
		require.Equal(t, want, enter(t, strings.TrimSuffix("postgres://"+strings.Replace(fmt.Sprintf(login, h.addr), "?", "?sslmode=disable&", 1), "&")), login)
	}

	require.Equal(t, "28000", enter(t, "postgres://lent@"+h.addr+"/template1?sslmode=disable&work_mem=never_applied"))
	require.Eventually(t, func() bool { return h.direct(t, "select count(*) from pg_stat_activity where usename = 'lent'") == 0 }, time.Minute, 5*time.Millisecond)
	log, err := os.ReadFile(filepath.Join(pg.Dir, "log"))
	require.NoError(t, err)
	require.False(t, strings.Contains(string(log), "never_applied"), "the settings of a refused client reached PostgreSQL")

	blind := start(t, bySocket, func(c *Config) {
		c.Connect = func(context.Context) (*pgx.Conn, error) { return nil, errors.New("pg_hba.conf cannot be read") }
	})
	require.Equal(t, "57P03", enter(t, "postgres://lent@"+blind.addr+"/template1?sslmode=disable"))
}

func TestRulesThatMeanTrust(t *testing.T) {
	h := start(t)
	back, err := h.gate.Dial()
	require.NoError(t, err)
	defer func() { _ = back.Close() }()
	path := filepath.Join(pg.Dir, "data", "pg_hba.conf")
	old, err := os.ReadFile(path)
	require.NoError(t, err)
	defer func() { require.NoError(t, os.WriteFile(path, old, 0o600)) }()
	for rules, want := range map[string]bool{ // the file is read, not loaded
		"host all all 127.0.0.0/8 ident":                              false,
		"host all all 127.0.0.2/32 ident\nhost all all ::1/128 ident": true,
		"host sameuser all all ident":                                 false,
		"host samerole all samehost ident":                            false,
		"host other all all ident\nlocal all all peer":                true,
		"host all all localhost trust\nhost all all all ident":        false, // names are not resolved
		"host all all all scram-sha-256":                              false,
		"host all all all trust\nnonsense":                            false,
	} {
		require.NoError(t, os.WriteFile(path, []byte(rules+"\nhost all all 127.0.0.1/32 trust\n"), 0o600))
		trust, err := h.gate.Trusts(bg, login.Identity{User: "postgres", Database: "postgres"}, back)
		require.NoError(t, err)
		require.Equal(t, want, trust, rules)
	}
}

func TestGatewayDoesNotLendItsCertificate(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	own := certificate(t)
	own.InsecureSkipVerify = true
	h := start(t, func(c *Config) { c.Backend, c.BackendTLS = l.Addr().String(), own })
	entered := make(chan error, 1)
	go func() {
		_, err := pgx.Connect(bg, h.url("postgres"))
		entered <- err
	}()
	conn, err := l.Accept()
	require.NoError(t, err)
	request := make([]byte, 8)
	_, err = io.ReadFull(conn, request)
	require.NoError(t, err)
	require.EqualValues(t, 80877103, binary.BigEndian.Uint32(request[4:]))
	_, err = conn.Write([]byte{'S'})
	require.NoError(t, err)
	conf := certificate(t)
	conf.ClientAuth = tls.RequestClientCert
	secure := tls.Server(conn, conf)
	require.NoError(t, secure.Handshake())
	shown := secure.ConnectionState().PeerCertificates
	require.NoError(t, conn.Close())
	require.Error(t, <-entered)
	require.Empty(t, shown)
}
