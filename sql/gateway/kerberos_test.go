package gateway

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
	"mtm/sql/gateway/hba"
)

func listenOnLoopback(t *testing.T) net.Listener {
	l, err := new(net.ListenConfig).Listen(bg, "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// The test plays both the client and PostgreSQL. The first GSSContinue is answered, the last is not.
func TestLastGSSContinueNeedsNoAnswer(t *testing.T) {
	for _, early := range []bool{false, true} { // the client sends its query before it has AuthenticationOk
		l := listenOnLoopback(t)
		h := start(t, func(c *Config) { c.Backend = l.Addr().String() })
		client := dialRaw(t, h.addr)
		client.send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "ann"}})
		conn, err := l.Accept()
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		require.NoError(t, conn.SetDeadline(time.Now().Add(30*time.Second)))
		server := pgproto3.NewBackend(conn, conn)
		_, err = server.ReceiveStartupMessage()
		require.NoError(t, err)
		require.NoError(t, server.SetAuthType(pgproto3.AuthTypeGSS))
		say := func(m pgproto3.BackendMessage) {
			server.Send(m)
			require.NoError(t, server.Flush())
		}
		hear := func(want pgproto3.FrontendMessage) {
			got, err := server.Receive()
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
		for _, request := range []pgproto3.BackendMessage{&pgproto3.AuthenticationGSS{}, &pgproto3.AuthenticationGSSContinue{Data: []byte("more")}} {
			say(request)
			client.until("AuthenticationGSS")
			client.send(&pgproto3.GSSResponse{Data: []byte("token")})
			hear(&pgproto3.GSSResponse{Data: []byte("token")})
		}
		say(&pgproto3.AuthenticationGSSContinue{Data: []byte("last")})
		client.until("AuthenticationGSSContinue")
		query := &pgproto3.Query{String: "select 1"}
		if early {
			client.send(query)
		}
		say(&pgproto3.AuthenticationOk{})
		say(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		client.until("ReadyForQuery")
		if !early {
			client.send(query)
		}
		got, err := server.Receive()
		require.NoError(t, err)
		require.IsType(t, query, got)
		require.Regexp(t, "^select 1;", got.(*pgproto3.Query).String) // in an unreplicated database, the gateway's check follows
	}
}

// kerberosConf is for the KDC, its tools and its clients; it takes the KDC's address and directory.
const kerberosConf = `[libdefaults]
	default_realm = MTM.TEST
	dns_lookup_kdc = false
	dns_lookup_realm = false
	dns_canonicalize_hostname = false
	qualify_shortname = ""
	rdns = false
	udp_preference_limit = 1
[realms]
	MTM.TEST = {
		kdc = %[1]s
		kdc_listen = %[1]s
		kdc_tcp_listen = %[1]s
		database_name = %[2]s/principals
		key_stash_file = %[2]s/stash
	}
[logging]
	default = FILE:%[2]s/log
`

// startKDC runs a KDC on loopback. It returns the environment of a client with a ticket for ann, and PostgreSQL's keytab.
func startKDC(t *testing.T) (env []string, keytab string) {
	if _, err := exec.LookPath("krb5kdc"); err != nil {
		require.Empty(t, os.Getenv("CI"), "%v", err)
		t.Skipf("%v: make test-long provides it", err)
	}
	dir, l := t.TempDir(), listenOnLoopback(t)
	conf, keytab := filepath.Join(dir, "krb5.conf"), filepath.Join(dir, "postgres.keytab")
	require.NoError(t, os.WriteFile(conf, fmt.Appendf(nil, kerberosConf, l.Addr(), dir), 0o600))
	env = []string{"KRB5_CONFIG=" + conf, "KRB5_KDC_PROFILE=" + conf, "KRB5CCNAME=FILE:" + filepath.Join(dir, "tickets")}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Env = append(os.Environ(), env...)
		return cmd
	}
	for _, cmd := range []*exec.Cmd{
		command("kdb5_util", "create", "-s", "-P", "secret"),
		command("kadmin.local", "addprinc", "-randkey", "ann"),
		command("kadmin.local", "addprinc", "-randkey", "postgres/127.0.0.1"),
		command("kadmin.local", "ktadd", "-k", filepath.Join(dir, "ann.keytab"), "ann"),
		command("kadmin.local", "ktadd", "-k", keytab, "postgres/127.0.0.1"),
	} {
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s: %s", cmd, out)
	}
	require.NoError(t, l.Close())
	kdc := command("krb5kdc", "-n")
	require.NoError(t, kdc.Start())
	t.Cleanup(func() { _ = kdc.Wait() }) // the test's context has ended it
	require.Eventually(t, func() bool {
		return command("kinit", "-k", "-t", filepath.Join(dir, "ann.keytab"), "ann").Run() == nil
	}, time.Minute, 20*time.Millisecond)
	return env, keytab
}

func TestKerberosLogin(t *testing.T) {
	testsize.Long(t)
	env, keytab := startKDC(t)
	front, _ := newAuthority(t).issue("gateway")
	h := startWith(t, hba.Access{Certificate: front, Rules: rules(t, "host all all all gss")})
	h.run(t, "create role ann login; create role bob login", "drop role ann, bob")
	h.prepend(t, "postgresql.conf", fmt.Sprintf("krb_server_keyfile = '%s'", giveToPostgres(t, keytab)))
	h.prepend(t, "pg_hba.conf", "host all ann,bob all gss include_realm=0")
	require.Equal(t, "f\n", libpqLogin(t, h, "user=ann", env...))
	require.Equal(t, "f\n", libpqLogin(t, h, "user=ann sslmode=disable gssencmode=disable", env...))
	require.Contains(t, libpqLogin(t, h, "user=bob", env...), `GSSAPI authentication failed for user "bob"`)
	require.Contains(t, libpqLogin(t, h, "user=ann gssencmode=require", env...), "GSSAPI encryption")
}
