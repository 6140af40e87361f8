package gateway

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
)

func certificate(t testing.TB) *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"localhost"}}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	require.NoError(t, err)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
}

func TestPasswordsAndTLS(t *testing.T) {
	h := startWith(t, hba.Access{Certificate: &certificate(t).Certificates[0]})
	for _, sslmode := range []string{"disable", "require", "require&sslnegotiation=direct"} {
		for _, user := range []string{"scrammer", "md5er", "plainer"} {
			url := fmt.Sprintf("postgres://%s:%%s@%s/postgres?sslmode=%s", user, h.addr, sslmode)
			conn, err := pgx.Connect(bg, fmt.Sprintf(url, "secret"))
			require.NoError(t, err, "%s %s", user, sslmode)
			var who string
			require.NoError(t, conn.QueryRow(bg, "select current_user").Scan(&who))
			require.Equal(t, user, who)
			require.Equal(t, "off", conn.PgConn().ParameterStatus("default_transaction_read_only"))
			require.NoError(t, conn.Close(bg))
			_, err = pgx.Connect(bg, fmt.Sprintf(url, "wrong"))
			require.Equal(t, "28P01", code(err))
		}
	}
	_, err := pgx.Connect(bg, fmt.Sprintf("postgres://nobody@%s/postgres?sslmode=disable", h.addr))
	require.Equal(t, "28000", code(err))
	_, err = pgx.Connect(bg, fmt.Sprintf("postgres://postgres@%s/nowhere?sslmode=disable", h.addr))
	require.Equal(t, "3D000", code(err))
}

func TestNobodyGetsInWithLessProofThanAsked(t *testing.T) {
	addrs, err := net.InterfaceAddrs()
	require.NoError(t, err)
	host := ""
	for _, a := range addrs {
		if ip, ok := a.(*net.IPNet); ok && !ip.IP.IsLoopback() && ip.IP.To4() != nil {
			host = ip.IP.String()
		}
	}
	if host == "" {
		t.Skip("this machine has no other address than loopback")
	}
	for _, trust := range []bool{false, true} {
		h := start(t, func(c *Config) { c.Listen, c.TrustRemote = []string{host + ":0"}, trust })
		conn, err := pgx.Connect(bg, h.url("postgres"))
		if trust {
			require.NoError(t, err)
			conn.Close(bg)
		} else {
			require.Equal(t, "28000", code(err))
		}
		conn, err = pgx.Connect(bg, h.url("scrammer:secret"))
		require.NoError(t, err)
		conn.Close(bg)
	}
}

func TestOtherDatabasesPassThrough(t *testing.T) {
	h := start(t)
	conn, err := pgx.Connect(bg, fmt.Sprintf("postgres://postgres@%s/template1?sslmode=disable", h.addr))
	require.NoError(t, err)
	defer conn.Close(bg)
	_, err = conn.Exec(bg, "create table x (a int)")
	require.NoError(t, err)
	_, err = conn.Exec(bg, "drop table x")
	require.NoError(t, err)
	require.Zero(t, h.Stats().Prepared)
}

func TestReplicationConnections(t *testing.T) {
	h := start(t)
	require.NoError(t, h.logical(t).Exec(bg, "IDENTIFY_SYSTEM").Close())
	conf, err := pgx.ParseConfig(h.url("postgres") + "&replication=true")
	require.NoError(t, err)
	conf.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	conn, err := pgx.ConnectConfig(bg, conf)
	require.NoError(t, err)
	defer conn.Close(bg)
	res, err := conn.PgConn().Exec(bg, "IDENTIFY_SYSTEM").ReadAll()
	require.NoError(t, err)
	require.Len(t, res[0].Rows, 1)
}

// raw is a client that says what it likes.
type raw struct {
	net.Conn
	*pgproto3.Frontend
	t testing.TB
}

func dialRaw(t testing.TB, addr string) *raw {
	conn, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	return &raw{conn, pgproto3.NewFrontend(conn, conn), t}
}

func (r *raw) login() *raw {
	r.send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters: map[string]string{"user": "postgres", "database": "postgres"}})
	r.until("ReadyForQuery")
	return r
}

func (r *raw) send(ms ...pgproto3.FrontendMessage) {
	for _, m := range ms {
		r.Frontend.Send(m)
	}
	require.NoError(r.t, r.Frontend.Flush())
}

// until lists the messages that come, the last one beginning with one of last.
func (r *raw) until(last ...string) (names []string) {
	for {
		m, err := r.Frontend.Receive()
		require.NoError(r.t, err, "after %v", names)
		name := fmt.Sprintf("%T", m)[len("*pgproto3."):]
		switch m := m.(type) {
		case *pgproto3.ErrorResponse:
			names = append(names, name+" "+m.Code)
		case *pgproto3.CommandComplete:
			names = append(names, name+" "+string(m.CommandTag))
		case *pgproto3.ReadyForQuery:
			names = append(names, name+" "+string(m.TxStatus))
		case *pgproto3.ParameterStatus, *pgproto3.NoticeResponse, *pgproto3.BackendKeyData, *pgproto3.AuthenticationOk:
			continue
		default:
			names = append(names, name)
		}
		if slices.ContainsFunc(last, func(s string) bool { return strings.HasPrefix(names[len(names)-1], s) }) {
			return names
		}
	}
}

func TestGarbageIsToldSoAndHarmsNobody(t *testing.T) {
	h := start(t)
	startup := func(length uint32, rest ...byte) []byte {
		return append(binary.BigEndian.AppendUint32(nil, length), rest...)
	}
	login := func(after ...byte) []byte {
		b := append([]byte{0, 3, 0, 0}, "user\x00postgres\x00database\x00postgres\x00\x00"...)
		return append(append(binary.BigEndian.AppendUint32(nil, uint32(len(b)+4)), b...), after...)
	}
	for name, bytes := range map[string][]byte{
		"http":                 []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
		"gigabyte of startup":  startup(1<<30, 0, 3, 0, 0),
		"no length":            startup(0),
		"short":                startup(7, 1, 2, 3),
		"old protocol":         startup(8, 0, 2, 0, 0),
		"two databases":        startup(35, append([]byte{0, 3, 0, 0}, "u\x00x\x00database\x00a\x00database\x00b\x00\x00"...)...),
		"no end":               startup(12, 0, 3, 0, 0, 'u', 's', 'e', 'r'),
		"cancel of nothing":    startup(16, 4, 210, 22, 46, 0, 0, 0, 1, 0, 0, 0, 1),
		"unknown message":      login('?', 0, 0, 0, 4),
		"negative length":      login('Q', 255, 255, 255, 255),
		"length zero":          login('Q', 0, 0, 0, 0),
		"query without end":    login('Q', 0, 0, 0, 8, 'a', 'b', 'c', 'd'),
		"bind without content": login('B', 0, 0, 0, 4),
		"parse without end":    login('P', 0, 0, 0, 5, 'x'),
		"execute too short":    login('E', 0, 0, 0, 5, 0),
		"describe nothing":     login('D', 0, 0, 0, 4),
		"password again":       login('p', 0, 0, 0, 5, 0),
	} {
		t.Run(name, func(t *testing.T) {
			r := dialRaw(t, h.addr)
			_, err := r.Write(bytes)
			require.NoError(t, err)
			answer, err := io.ReadAll(r.Conn)
			require.NoError(t, err)
			if name != "cancel of nothing" {
				require.Contains(t, string(answer), "C08P01")
			}
		})
	}
	// Lengths of a gigabyte: nothing is allocated for them, and the client may go away any time.
	for _, typ := range "QPBEd" {
		r := dialRaw(t, h.addr).login()
		_, err := r.Write(append([]byte{byte(typ), 0x3f, 0xff, 0xff, 0xff}, make([]byte, 100)...))
		require.NoError(t, err)
		r.Conn.Close()
	}
	require.Eventually(t, func() bool { return h.Stats().Sessions == 0 }, time.Minute, time.Millisecond)
}

func parse(name, text string) *pgproto3.Parse { return &pgproto3.Parse{Name: name, Query: text} }

var (
	bind    = &pgproto3.Bind{}
	execute = &pgproto3.Execute{}
	sync_   = &pgproto3.Sync{}
	flush   = &pgproto3.Flush{}
)

func TestFlushDoesNotDeadlock(t *testing.T) {
	h := start(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	r.send(parse("", "insert into t values (1, 'x') returning id"), &pgproto3.Describe{ObjectType: 'S'}, flush)
	require.Equal(t, []string{"ParseComplete", "ParameterDescription", "RowDescription"}, r.until("RowDescription"))
	r.send(bind, flush)
	require.Equal(t, []string{"BindComplete"}, r.until("BindComplete"))
	r.send(execute, flush)
	require.Equal(t, []string{"DataRow", "CommandComplete INSERT 0 1"}, r.until("CommandComplete"))
	r.send(sync_)
	require.Equal(t, []string{"ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
	require.EqualValues(t, 1, h.Stats().Prepared)
	// Again: the unnamed statement is still there.
	r.send(bind, execute, flush)
	require.Equal(t, []string{"BindComplete", "ErrorResponse 23505"}, r.until("ErrorResponse"))
	r.send(bind, execute, flush, sync_)
	require.Equal(t, []string{"ReadyForQuery I"}, r.until("ReadyForQuery"))
	r.send(parse("", "nonsense"), flush)
	require.Equal(t, []string{"ErrorResponse 42601"}, r.until("ErrorResponse"))
	r.send(bind, execute, sync_)
	require.Equal(t, []string{"ReadyForQuery I"}, r.until("ReadyForQuery"))
	r.send(parse("", "begin"), bind, execute, flush)
	r.until("CommandComplete")
	r.send(parse("", "update t set v = 'y'"), bind, execute, flush)
	r.until("CommandComplete")
	r.send(parse("c", "commit"), &pgproto3.Bind{PreparedStatement: "c"}, execute, flush)
	require.Equal(t, []string{"ParseComplete", "BindComplete", "CommandComplete COMMIT"}, r.until("CommandComplete"))
	r.send(parse("", "select 1"), bind, execute, sync_)
	require.Equal(t, []string{"ParseComplete", "BindComplete", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
}

// pbe are the messages that run each text.
func pbe(texts ...string) (ms []pgproto3.FrontendMessage) {
	for _, text := range texts {
		ms = append(ms, parse("", text), bind, execute)
	}
	return ms
}

// TestCommitBoundBeforeItRuns: its Execute comes after what PostgreSQL says of the transaction before, and is known for a COMMIT all the same.
func TestCommitBoundBeforeItRuns(t *testing.T) {
	h := start(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	ms := pbe("begin", "insert into t values (1, 'x')", "commit", "begin", "insert into t values (2, 'x')", "commit")
	r.send(append(ms[:len(ms)-1], flush)...)
	r.until("CommandComplete COMMIT")
	r.until("CommandComplete INSERT")
	r.send(execute, sync_)
	require.Equal(t, []string{"ParseComplete", "BindComplete", "CommandComplete COMMIT", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.EqualValues(t, 2, h.Stats().Prepared)
	require.EqualValues(t, 0, h.Stats().PlainCommits)
}

// TestCommitBehindABadParse is skipped, as in PostgreSQL, and the block is there still.
func TestCommitBehindABadParse(t *testing.T) {
	h := start(t)
	for _, first := range []string{"insert into t values (1, 'x')", "select 1"} {
		for _, end := range []string{"commit", "commit and chain", "prepare transaction 'bad'"} {
			for _, flushed := range []bool{false, true} {
				fresh(t, h)
				r := dialRaw(t, h.addr).login()
				r.send(append(pbe("begin", first), sync_)...)
				r.until("ReadyForQuery T")
				r.Frontend.Send(parse("bad", "select nonsense"))
				var names []string
				if flushed { // what follows comes when it has failed
					r.send(flush)
					names = r.until("ErrorResponse")
				}
				r.send(append(pbe(end), sync_)...)
				names = append(names, r.until("ReadyForQuery")...)
				require.Equal(t, []string{"ErrorResponse 42703", "ReadyForQuery E"}, names, "%s; %s %v", first, end, flushed)
				r.send(append(pbe("insert into t values (2, 'x')"), sync_)...)
				require.Equal(t, []string{"ErrorResponse 25P02", "ReadyForQuery E"}, r.until("ReadyForQuery"))
				r.Close()
			}
		}
	}
}

// TestFirstRunOfAPreparedStatement: asyncpg asks with a Flush what it prepares, and binds it before the next Sync.
func TestFirstRunOfAPreparedStatement(t *testing.T) {
	h := startUnaware(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	for _, text := range []string{"select writes()", "select nextval('seq')", "insert into t values (1, 'x') returning id", "select 1"} {
		r.send(parse("s", text), &pgproto3.Describe{ObjectType: 'S', Name: "s"}, flush)
		r.until("RowDescription")
		r.send(&pgproto3.Bind{PreparedStatement: "s"}, execute, sync_)
		names := r.until("ReadyForQuery")
		require.Contains(t, names, "DataRow", "%s: %v", text, names)
		r.send(&pgproto3.Close{ObjectType: 'S', Name: "s"}, sync_)
		r.until("ReadyForQuery")
	}
	require.Equal(t, 2, h.direct(t, "select count(*) from t"))
}

// TestRepeatedReadThatPrepares: postgres.js, and pgbouncer, send a named Parse with what it is for, and it is there when the read turns out to write.
func TestRepeatedReadThatPrepares(t *testing.T) {
	h := startUnaware(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	for i := range 2 {
		r.send(parse(fmt.Sprint("x", i), "select writes() as once"), &pgproto3.Bind{PreparedStatement: fmt.Sprint("x", i)}, execute, sync_)
		require.Equal(t, []string{"ParseComplete", "BindComplete", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	}
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
}

// TestBatchThatMendsABlock: what follows ROLLBACK TO, or the end of a failed block, commits on all nodes.
func TestBatchThatMendsABlock(t *testing.T) {
	h := start(t)
	for _, c := range [][]string{
		{"rollback to s", "insert into t values (2, 'x')", "commit"},
		{"commit", "begin", "insert into t values (2, 'x')", "commit"},
		{"rollback to s", "commit"},
	} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		r.send(append(pbe("begin", "insert into t values (1, 'x')", "savepoint s"), sync_)...)
		r.until("ReadyForQuery T")
		r.send(append(pbe("select 1/0"), sync_)...)
		r.until("ReadyForQuery E")
		before := h.Stats()
		r.send(append(pbe(c...), sync_)...)
		names := r.until("ReadyForQuery")
		require.Equal(t, []string{"CommandComplete COMMIT", "ReadyForQuery I"}, names[len(names)-2:], "%v", c)
		require.Equal(t, before.Prepared+1, h.Stats().Prepared, "%v", c)
		require.Equal(t, before.PlainCommits, h.Stats().PlainCommits, "%v", c)
	}
}

// TestBatchesThatEndABlockAndWrite: what comes behind commits on all nodes, whatever the block was.
func TestBatchesThatEndABlockAndWrite(t *testing.T) {
	h := startUnaware(t)
	for _, c := range []struct{ first, then []string }{
		{[]string{"begin read only", "select 1"}, []string{"commit", "select writes()"}},
		{[]string{"begin read only", "select 1"}, []string{"rollback", "call writes_too()"}},
		{nil, []string{"begin read only", "select 1", "commit", "call writes_too()"}},
		{[]string{"begin", "select 1", "commit and chain", "select 1/0"}, []string{"rollback and chain", "insert into t values (2, 'x')", "commit"}},
	} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		for _, text := range c.first {
			r.send(&pgproto3.Query{String: text})
			r.until("ReadyForQuery")
		}
		before := h.Stats()
		r.send(append(pbe(c.then...), sync_)...)
		names := r.until("ReadyForQuery")
		require.Equal(t, "ReadyForQuery I", names[len(names)-1], "%v", c)
		require.NotContains(t, strings.Join(names, " "), "Error", "%v", c)
		require.Greater(t, h.Stats().Prepared, before.Prepared, "%v", c)
		require.Equal(t, 1, h.direct(t, "select count(*) from t"), "%v", c)
	}
}

const unreadCopy = `copy t from stdin delimiter e'\t'`

// TestEveryStatementOfAQueryIsLookedAt before any runs, also behind transaction control.
func TestEveryStatementOfAQueryIsLookedAt(t *testing.T) {
	h := start(t)
	fresh(t, h)
	conn := h.connect(t, pgx.QueryExecModeSimpleProtocol)
	for text, want := range map[string]string{
		`begin; insert into t values (1, 'x'); prepare transaction E'a\\b'`:                                      "0A000",
		"begin; declare c cursor with hold for select lo_create(0); commit":                                      "0A000",
		`begin; insert into t values (1, 'x'); set standard_conforming_strings = off; select '\'' ; commit; --'`: "0A000",
		`set standard_conforming_strings = off; create role never password 'a\\b'`:                               "0A000",
	} {
		_, err := conn.Exec(bg, text)
		require.Equal(t, want, code(err), text)
		_, err = conn.Exec(bg, "rollback")
		require.NoError(t, err)
		_, err = conn.Exec(bg, "reset standard_conforming_strings")
		require.NoError(t, err)
	}
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
	require.Equal(t, 0, h.direct(t, "select count(*) from pg_prepared_xacts"))
	for _, ms := range [][]pgproto3.FrontendMessage{{&pgproto3.Query{String: unreadCopy}}, append(pbe(unreadCopy), sync_)} {
		if !pg.HasSetting("standard_conforming_strings", "off") {
			break
		}
		r := dialRaw(t, h.addr).login()
		r.send(&pgproto3.Query{String: "set standard_conforming_strings = off"})
		r.until("ReadyForQuery")
		r.send(ms...)
		require.Contains(t, r.until("ReadyForQuery"), "ErrorResponse 0A000", "data would follow, and be waited for")
	}
	r := dialRaw(t, h.addr).login()
	r.send(&pgproto3.Query{String: "insert into t values (1, 'x')"})
	r.until("ReadyForQuery")
	r.send(bind, execute, sync_)
	require.Contains(t, r.until("ReadyForQuery"), "ErrorResponse 26000")
}

// TestReindexConcurrentlyByEitherProtocol runs on every node.
func TestReindexConcurrentlyByEitherProtocol(t *testing.T) {
	asked := make(chan string, 1)
	h := start(t, func(c *Config) {
		c.Reindex = func(_ context.Context, o api.Reindex) []*mtm.Error { asked <- o.Text; return nil }
	})
	r := dialRaw(t, h.addr).login()
	const text = "reindex index concurrently t_pkey"
	for _, ms := range [][]pgproto3.FrontendMessage{{&pgproto3.Query{String: text}}, append(pbe(text), sync_)} {
		r.send(ms...)
		require.Contains(t, r.until("ReadyForQuery"), "CommandComplete REINDEX")
		select {
		case told := <-asked:
			require.Equal(t, text, told)
		default:
			t.Fatalf("nobody was asked after %T", ms[0])
		}
	}
}

// TestUnnamedStatementIsTheClients, also where PREPARE TRANSACTION went out in the same write.
func TestUnnamedStatementIsTheClients(t *testing.T) {
	h := start(t)
	fresh(t, h)
	const text = "insert into t values (nextval('seq'), 'unnamed')"
	for i := range 3 {
		r := dialRaw(t, h.addr).login()
		r.send(append(pbe(text), sync_)...)
		require.Contains(t, r.until("ReadyForQuery"), "CommandComplete INSERT 0 1")
		r.send(bind, execute, sync_)
		require.Equal(t, []string{"BindComplete", "CommandComplete INSERT 0 1", "ReadyForQuery I"}, r.until("ReadyForQuery"), "%d", i)
	}
	require.Equal(t, 6, h.direct(t, "select count(*) from t"))
}

// TestPreparedStatementsOfOursDoNotShow, by either protocol.
func TestPreparedStatementsOfOursDoNotShow(t *testing.T) {
	h := start(t)
	fresh(t, h)
	const show = "select name from pg_prepared_statements"
	r := dialRaw(t, h.addr).login()
	for _, tx := range []string{"I", "T"} {
		for _, ms := range [][]pgproto3.FrontendMessage{{&pgproto3.Query{String: show}}, append(pbe(show), sync_)} {
			r.send(append(pbe("insert into t select count(*) from t"), sync_)...)
			r.until("ReadyForQuery")
			r.send(ms...)
			require.NotContains(t, r.until("ReadyForQuery "+tx), "DataRow")
		}
		r.send(&pgproto3.Query{String: "begin"})
		r.until("ReadyForQuery")
	}
}

// TestDoomBehindAFlush: PostgreSQL has not said that there is a block, and it holds locks all the same.
func TestDoomBehindAFlush(t *testing.T) {
	h := start(t)
	for _, texts := range [][]string{{"begin", "insert into t values (1, 'x')"}, {"insert into t values (1, 'x')"}} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		r.send(append(pbe(texts...), flush)...)
		r.until("CommandComplete INSERT")
		pid := h.onlyPID(t)
		require.Eventually(t, func() bool {
			h.Doom(pid, Rival{Cause: mtm.Conflict("a transaction of node 2 was first")})
			return h.direct(t, fmt.Sprintf("select count(*) from pg_locks where pid = %d and mode = 'RowExclusiveLock'", pid)) == 0
		}, time.Minute, 10*time.Millisecond, "%v", texts)
		if len(texts) > 1 {
			r.send(pbe("commit")...)
		}
		r.send(sync_)
		require.Contains(t, r.until("ReadyForQuery"), "ErrorResponse 40001", "%v", texts)
		require.Equal(t, 0, h.direct(t, "select count(*) from t"))
		r.Close()
		require.Eventually(t, func() bool { return h.Stats().Sessions == 0 }, time.Minute, time.Millisecond)
	}
}

// TestCopyDoneWithWhatFollows in one write: PostgreSQL gets it.
func TestCopyDoneWithWhatFollows(t *testing.T) {
	h := start(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	r.send(&pgproto3.Query{String: "begin"})
	r.until("ReadyForQuery")
	r.send(&pgproto3.Query{String: "copy t from stdin"})
	r.until("CopyInResponse")
	r.send(&pgproto3.CopyData{Data: []byte("2\tx\n")}, &pgproto3.CopyDone{}, &pgproto3.Query{String: "commit"})
	r.until("ReadyForQuery T")
	r.until("ReadyForQuery I")
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
}

// TestPreparedBeginFollowsTheSession: it was prepared when the session's mode was another.
func TestPreparedBeginFollowsTheSession(t *testing.T) {
	h := start(t)
	for _, modes := range [][2]string{{"only", "write"}, {"write", "only"}} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		var want string
		for i, mode := range modes {
			r.send(append(pbe("set session characteristics as transaction read "+mode), sync_)...)
			r.until("ReadyForQuery")
			if i == 0 {
				r.send(parse("b", "begin"), sync_)
				r.until("ReadyForQuery")
			}
			if want = "CommandComplete INSERT 0 1"; mode == "only" {
				want = "ErrorResponse 25006"
			}
			r.send(&pgproto3.Bind{PreparedStatement: "b"}, execute, sync_)
			r.until("ReadyForQuery T")
			r.send(append(pbe("insert into t values (1, 'x')"), sync_)...)
			require.Contains(t, r.until("ReadyForQuery"), want, "%v", modes)
			r.send(append(pbe("rollback"), sync_)...)
			r.until("ReadyForQuery I")
		}
	}
}

// TestAnswerOfOursAfterFlush: the client waits for it, and PostgreSQL has nothing more to say.
func TestAnswerOfOursAfterFlush(t *testing.T) {
	h := start(t)
	for _, c := range []struct {
		texts []string
		last  string
	}{
		{[]string{"begin", "insert into child values (1, 77)", "commit"}, "ErrorResponse 23503"},
		{[]string{"begin", "begin"}, "CommandComplete BEGIN"},
		{[]string{"begin", "insert into t values (3, 'x')", "commit and chain"}, "CommandComplete COMMIT"},
	} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		for i, text := range c.texts {
			r.send(append(pbe(text), flush)...)
			names := r.until("CommandComplete", "ErrorResponse")
			if i == len(c.texts)-1 {
				require.Equal(t, c.last, names[len(names)-1])
			}
		}
		r.send(sync_)
		r.until("ReadyForQuery")
	}
}

// TestQueryWithoutSync: a Query may follow extended messages that no Sync has ended; asyncpg prepares so.
func TestQueryWithoutSync(t *testing.T) {
	h := startUnaware(t)
	query := func(text string) pgproto3.FrontendMessage { return &pgproto3.Query{String: text} }
	messages := func(ms ...pgproto3.FrontendMessage) []pgproto3.FrontendMessage { return ms }
	for name, ms := range map[string][]pgproto3.FrontendMessage{
		"a statement was prepared": messages(parse("a", "select 1"), &pgproto3.Describe{ObjectType: 'S', Name: "a"}, flush,
			query("insert into t values (1, 'x')"), &pgproto3.Bind{PreparedStatement: "a"}, execute, sync_),
		"not even a Flush":    messages(parse("", "select 1"), query("insert into t values (1, 'x')"), query("select v from t")),
		"a statement was bad": messages(parse("", "nonsense"), flush, query("insert into t values (1, 'x')"), sync_, query("select v from t")),
		"in a block": messages(query("begin"), parse("", "insert into t values (1, 'x')"), bind, execute, flush,
			query("update t set v = 'y' returning v"), query("commit")),
		"in a block that this begins": messages(parse("", "begin"), bind, execute, flush, query("insert into t values (1, 'x')"), query("commit")),
		"in a block that fails": messages(query("begin"), parse("", "select 1/0"), bind, execute, flush, query("select 1"), sync_,
			query("select 2"), query("rollback"), query("select v from t")),
		"a COPY": messages(parse("", "select 1"), flush, query("copy t from stdin"), &pgproto3.CopyData{Data: []byte("1\tx\n")},
			&pgproto3.CopyDone{}, query("select v from t")),
		"COPY's data before its Sync": messages(parse("", "copy t from stdin"), bind, execute, &pgproto3.CopyData{Data: []byte("1\tx\n")},
			&pgproto3.CopyDone{}, sync_, parse("", "copy t from stdin"), bind, execute, &pgproto3.CopyFail{Message: "no"}, sync_, query("select v from t")),
		"COPY's data before its Sync, in a block": messages(query("begin"), parse("", "copy t from stdin"), bind, execute, sync_,
			&pgproto3.CopyData{Data: []byte("1\tx\n")}, &pgproto3.CopyDone{}, sync_, parse("", "copy nowhere from stdin"), bind, execute,
			&pgproto3.CopyData{Data: []byte("1\tx\n")}, &pgproto3.CopyDone{}, sync_, query("rollback"), query("select v from t")),
		"a failure before BEGIN": messages(parse("", "insert into t values (1, 'x')"), bind, execute, parse("", "insert into t values (1, 'y')"), bind,
			execute, parse("", "begin"), bind, execute, sync_, query("insert into t values (2, 'x')")),
		"a failure before ROLLBACK": messages(parse("", "insert into t values (1, 'x')"), bind, execute, &pgproto3.Bind{PreparedStatement: "none"},
			parse("", "rollback"), bind, execute, sync_, query("insert into t values (2, 'x')")),
		"ROLLBACK of what was not in a block": messages(parse("", "insert into t values (1, 'x')"), bind, execute, parse("", "rollback"), bind,
			execute, parse("", "insert into t values (2, 'x')"), bind, execute, sync_, query("select v from t")),
		"BEGIN after what was not in a block": messages(parse("", "insert into t values (1, 'x')"), bind, execute, parse("", "begin"), bind,
			execute, parse("", "insert into t values (1, 'x')"), bind, execute, sync_, query("rollback")),
		"BEGIN that fails after what was not in a block": messages(parse("", "insert into t values (1, 'x')"), bind, execute,
			parse("", "begin isolation level serializable"), bind, execute, sync_, query("insert into t values (2, 'x')")),
		"a failure before ROLLBACK, in a block": messages(query("begin"), parse("", "insert into t values (1, 'x'), (1, 'y')"), bind, execute,
			parse("", "rollback"), bind, execute, parse("", "insert into t values (2, 'x')"), bind, execute, sync_, query("insert into t values (3, 'x')"),
			query("rollback")),
		"a portal of COPY again": messages(parse("", "copy t from stdin"), bind, execute, flush, &pgproto3.CopyFail{Message: "no"}, execute, sync_, query("select 1")),
		"another COPY, which fails": messages(parse("", "copy t from stdin"), bind, execute, flush, &pgproto3.CopyData{Data: []byte("1\tx\n")}, &pgproto3.CopyDone{},
			parse("", "copy t from stdin where v = 1"), bind, execute, sync_, query("select 1")),
		"a failed Describe before ROLLBACK, in a failed block": messages(query("begin"), query("select 1/0"), &pgproto3.Describe{ObjectType: 'S', Name: "none"},
			parse("", "rollback"), bind, execute, parse("", "insert into t values (1, 'x')"), bind, execute, sync_, query("insert into t values (2, 'x')"),
			query("rollback")),
		"DDL behind DEALLOCATE ALL": messages(query("drop table if exists n"), parse("", "deallocate all"), bind, execute, parse("", "drop table if exists n"), bind, execute, sync_),
		"BEGIN after reads": messages(parse("", "select 1"), bind, execute, parse("", "begin"), bind, execute, parse("", "insert into t values (1, 'x')"), bind,
			execute, parse("", "commit"), bind, execute, sync_, query("select v from t")),
		"BEGIN after a Parse":                  messages(parse("s", "select 1"), parse("", "begin"), bind, execute, sync_, query("insert into t values (1, 'x')"), query("commit")),
		"COMMIT after what looked like a read": messages(parse("", "select writes()"), bind, execute, parse("", "commit"), bind, execute, sync_, query("select 1")),
		"a function":                           messages(parse("", "select 1"), flush, &pgproto3.FunctionCall{Function: 1299}, query("select 3")),
	} {
		t.Run(name, func(t *testing.T) {
			var all [2][]string
			for i, addr := range []string{fmt.Sprintf("127.0.0.1:%d", pg.Port), h.addr} {
				fresh(t, h)
				r := dialRaw(t, addr).login()
				r.send(ms...)
				r.send(query("select 'end'"))
				r.send(&pgproto3.Terminate{})
				for {
					m, err := r.Frontend.Receive()
					if err != nil {
						break
					}
					name := fmt.Sprintf("%T", m)[len("*pgproto3."):]
					switch m := m.(type) {
					case *pgproto3.ErrorResponse:
						name += " " + m.Code
					case *pgproto3.ReadyForQuery:
						name += " " + string(m.TxStatus)
					case *pgproto3.DataRow:
						name += fmt.Sprintf(" %q", m.Values)
					case *pgproto3.NoticeResponse: // "there is already a transaction in progress": in a block that he does not see
						continue
					}
					all[i] = append(all[i], name)
				}
				require.NotEmpty(t, all[i])
				all[i] = append(all[i], fmt.Sprint(h.direct(t, "select count(*) from t")))
			}
			require.Equal(t, all[0], all[1])
		})
	}
	for _, ms := range [][]pgproto3.FrontendMessage{
		messages(parse("", "insert into t values (1, 'x')"), bind, execute, flush, query("select 1")),
		messages(parse("", "copy t from stdin"), bind, execute, flush, query("select 1")),
	} {
		fresh(t, h)
		r := dialRaw(t, h.addr).login()
		r.send(ms...)
		names := r.until("ErrorResponse 08P01")
		require.NotContains(t, names, "ReadyForQuery I")
		require.Eventually(t, func() bool { return h.Stats().Sessions == 0 }, time.Minute, time.Millisecond)
		require.Zero(t, h.direct(t, "select count(*) from t"))
	}
}

func TestPipelineOfSeveralTransactions(t *testing.T) {
	h := startUnaware(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	r.send(
		parse("", "begin"), bind, execute, parse("", "insert into t values (1, 'x')"), bind, execute, parse("", "commit"), bind, execute,
		parse("", "insert into t values (2, 'x')"), bind, execute, sync_,
		parse("", "insert into t values (1, 'x')"), bind, execute, parse("", "select 1"), bind, execute, sync_,
		parse("", "select 1"), bind, execute, sync_,
		&pgproto3.Query{String: "insert into t values (3, 'x')"}, &pgproto3.Query{String: "begin"}, &pgproto3.Query{String: "delete from t"},
		&pgproto3.Query{String: "rollback"}, &pgproto3.Query{String: "select writes()"}, &pgproto3.Query{String: "select 1"},
	)
	pbe := func(tag string) []string { return []string{"ParseComplete", "BindComplete", "CommandComplete " + tag} }
	want := append(append(append(pbe("BEGIN"), pbe("INSERT 0 1")...), append(pbe("COMMIT"), pbe("INSERT 0 1")...)...), "ReadyForQuery I")
	require.Equal(t, want, r.until("ReadyForQuery"))
	require.Equal(t, []string{"ParseComplete", "BindComplete", "ErrorResponse 23505", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"ParseComplete", "BindComplete", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"CommandComplete INSERT 0 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"CommandComplete BEGIN", "ReadyForQuery T"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"CommandComplete DELETE 3", "ReadyForQuery T"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"CommandComplete ROLLBACK", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"RowDescription", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, []string{"RowDescription", "DataRow", "CommandComplete SELECT 1", "ReadyForQuery I"}, r.until("ReadyForQuery"))
	require.Equal(t, 4, h.direct(t, "select count(*) from t"))
}

// Each of these has the statements of a pipeline sent one by one, so that a read cannot be repeated.
func TestPipelineInStepsMayWriteInAFunction(t *testing.T) {
	h := startUnaware(t)
	for _, second := range []string{"lock table t", "savepoint s", "commit", "show transaction_read_only", "listen c", "select 1 from t for update"} {
		t.Run(second, func(t *testing.T) {
			fresh(t, h)
			r := dialRaw(t, h.addr).login()
			r.send(parse("", fmt.Sprintf("select writes() /* %s */", t.Name())), bind, execute, parse("", second), bind, execute, sync_)
			require.NotContains(t, strings.Join(r.until("ReadyForQuery"), ", "), "ErrorResponse")
			require.Equal(t, 1, h.direct(t, "select count(*) from t where id = 1000"))
		})
	}
}

func TestLongPipelineWithoutReading(t *testing.T) {
	h := start(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	const n = 5000
	go func() {
		r.Frontend.Send(parse("s", "insert into t values ($1, repeat('x', 1000)) returning *"))
		for i := range n {
			r.Frontend.Send(&pgproto3.Bind{PreparedStatement: "s", Parameters: [][]byte{fmt.Append(nil, i)}})
			r.Frontend.Send(execute)
		}
		r.Frontend.Send(sync_)
		_ = r.Frontend.Flush()
	}()
	require.Len(t, r.until("ReadyForQuery"), 1+3*n+1)
	require.Equal(t, n, h.direct(t, "select count(*) from t"))
	require.EqualValues(t, 1, h.Stats().Prepared)
}

func TestCopyByExtendedProtocol(t *testing.T) {
	h := start(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	for i, block := range []bool{false, true} {
		if block {
			r.send(&pgproto3.Query{String: "begin"})
			r.until("ReadyForQuery")
		}
		r.send(parse("", "copy t from stdin"), bind, execute, sync_)
		require.Equal(t, []string{"ParseComplete", "BindComplete", "CopyInResponse"}, r.until("CopyInResponse"))
		r.send(&pgproto3.CopyData{Data: fmt.Appendf(nil, "%d\tx\n", i)}, &pgproto3.CopyDone{}, sync_)
		require.Equal(t, "CommandComplete COPY 1", r.until("ReadyForQuery")[0])
		r.send(parse("", "copy t from stdin"), bind, execute, sync_)
		r.until("CopyInResponse")
		r.send(&pgproto3.CopyFail{Message: "no"}, sync_)
		require.Equal(t, "ErrorResponse 57014", r.until("ReadyForQuery")[0])
		if block {
			r.send(&pgproto3.Query{String: "rollback"})
			r.until("ReadyForQuery")
		}
	}
	require.Equal(t, 1, h.direct(t, "select count(*) from t"))
	r.send(parse("", "copy nowhere from stdin"), bind, execute, sync_)
	require.Equal(t, []string{"ParseComplete", "BindComplete", "ErrorResponse 42P01", "ReadyForQuery I"}, r.until("ReadyForQuery"))
}

// TestClientGoneDuringCopy: with a hang-up or a Terminate in place of the data, nothing of the session is left.
func TestClientGoneDuringCopy(t *testing.T) {
	h := start(t)
	fresh(t, h)
	for _, begin := range []string{"", "begin; insert into t values (2, 'x')"} {
		for _, extended := range []bool{false, true} {
			for _, terminate := range []bool{false, true} {
				r := dialRaw(t, h.addr).login()
				if begin != "" {
					r.send(&pgproto3.Query{String: begin})
					r.until("ReadyForQuery")
				}
				if extended {
					r.send(parse("", "copy t from stdin"), bind, execute, sync_)
				} else {
					r.send(&pgproto3.Query{String: "copy t from stdin"})
				}
				r.until("CopyInResponse")
				r.send(&pgproto3.CopyData{Data: []byte("1\tx\n")})
				if terminate {
					r.send(&pgproto3.Terminate{})
				}
				require.NoError(t, r.Close())
				require.Eventually(t, func() bool { return h.Stats().Sessions == 0 }, time.Minute, time.Millisecond,
					"begin %q, extended %t, terminate %t", begin, extended, terminate)
			}
		}
	}
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_stat_activity where query ilike 'copy t from stdin'") == 0
	}, time.Minute, time.Millisecond)
	require.Equal(t, 0, h.direct(t, "select count(*) from t"))
}

func TestShutdownTellsEverybody(t *testing.T) {
	h := start(t)
	ctx, cancel := context.WithCancel(bg)
	srv, err := New(h.config())
	require.NoError(t, err)
	done := make(chan error)
	go func() { done <- srv.Run(ctx) }()
	idle := dialRaw(t, srv.listeners[0].Addr().String()).login()
	block := dialRaw(t, srv.listeners[0].Addr().String()).login()
	block.send(&pgproto3.Query{String: "begin"})
	block.until("ReadyForQuery")
	busy := dialRaw(t, srv.listeners[0].Addr().String()).login()
	busy.send(&pgproto3.Query{String: "select pg_sleep(100)"})
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_stat_activity where query = 'select pg_sleep(100)' and state = 'active'") == 1
	}, time.Minute, 5*time.Millisecond)
	half := dialRaw(t, srv.listeners[0].Addr().String())
	cancel()
	for _, r := range []*raw{idle, block, busy} {
		require.Equal(t, "ErrorResponse 57P01", r.until("ErrorResponse")[0])
	}
	_, err = io.ReadAll(half.Conn)
	require.NoError(t, err)
	require.NoError(t, <-done)
	require.Eventually(t, func() bool {
		return h.direct(t, "select count(*) from pg_stat_activity where query = 'select pg_sleep(100)' and state = 'active'") == 0
	}, time.Minute, 5*time.Millisecond, "the statement goes on without its client")
}

func TestBackendKilled(t *testing.T) {
	h := start(t)
	r := dialRaw(t, h.addr).login()
	pid := h.onlyPID(t)
	_, err := h.fake.pool.Exec(bg, fmt.Sprintf("select pg_terminate_backend(%d)", pid))
	require.NoError(t, err)
	require.Equal(t, []string{"ErrorResponse 57P01"}, r.until("ErrorResponse"))
	_, err = io.ReadAll(r.Conn)
	require.NoError(t, err)
}

// PostgreSQL runs the first statement of a pipeline outside of any block, and skips the rest of the pipeline if that fails.
func TestTheFirstStatementOfAPipelineIsInNoBlock(t *testing.T) {
	h := start(t)
	fresh(t, h)
	r := dialRaw(t, h.addr).login()
	rows := 0
	for first, code := range map[string]string{
		"vacuum t": "", "discard all": "", "reindex table concurrently t": "",
		"vacuum nothing": "42P01", "lock table t": "25P01", "declare c cursor for select 1": "25P01",
	} {
		r.send(parse("", first), bind, execute, parse("", fmt.Sprintf("insert into t values (%d, 'x')", rows)), bind, execute, sync_)
		answer := r.until("ReadyForQuery")
		if code == "" {
			require.Equal(t, []string{"ParseComplete", "BindComplete", "CommandComplete INSERT 0 1", "ReadyForQuery I"}, answer[3:], first)
			rows++
		} else {
			require.Equal(t, []string{"ParseComplete", "BindComplete", "ErrorResponse " + code, "ReadyForQuery I"}, answer, first)
		}
		require.Equal(t, rows, h.direct(t, "select count(*) from t"), first)
	}
	r.send(parse("", "select 1"), bind, execute, parse("", "vacuum t"), bind, execute, sync_)
	require.Contains(t, r.until("ReadyForQuery"), "ErrorResponse 25001")
}
