package scenario

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// messages is what a client sends.
type messages []pgproto3.FrontendMessage

func (m messages) query(text string) messages { return append(m, &pgproto3.Query{String: text}) }
func (m messages) sync() messages             { return append(m, &pgproto3.Sync{}) }

func (m messages) parse(name, text string) messages {
	return append(m, &pgproto3.Parse{Name: name, Query: text})
}

// run adds a Parse, Bind and Execute, with a parameter of value 1 for each type.
func (m messages) run(text string, types ...uint32) messages {
	bind := &pgproto3.Bind{}
	for range types {
		bind.Parameters = append(bind.Parameters, []byte("1"))
	}
	return append(m, &pgproto3.Parse{Query: text, ParameterOIDs: types}, bind, &pgproto3.Execute{})
}

func (m messages) bind(portal, statement string) messages {
	return append(m, &pgproto3.Bind{DestinationPortal: portal, PreparedStatement: statement})
}

func (m messages) execute(portal string) messages {
	return append(m, &pgproto3.Execute{Portal: portal})
}

// call binds and executes a prepared statement.
func (m messages) call(statement string) messages { return m.bind("", statement).execute("") }

// exchange waits for the answer to each Query and Sync, and returns the SQLSTATE of the first error.
func (m messages) exchange(t *testing.T, client *pgproto3.Frontend) (code string) {
	t.Helper()
	for _, msg := range m {
		client.Send(msg)
		_, isQuery := msg.(*pgproto3.Query)
		_, isSync := msg.(*pgproto3.Sync)
		require.NoError(t, client.Flush())
		for ready := !isQuery && !isSync; !ready; {
			answer, err := client.Receive()
			require.NoError(t, err)
			if e, failed := answer.(*pgproto3.ErrorResponse); failed && code == "" {
				code = e.Code
			}
			_, ready = answer.(*pgproto3.ReadyForQuery)
		}
	}
	return code
}

// TestNothingCommitsUnseen sends requests that write where the gateway expects no write, or commit where it expects no COMMIT.
func TestNothingCommitsUnseen(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true})
	execSQL(t, c.Node(1).Connect(), batchRoles)
	db := newBatcher(t, c.Node(1).URL())
	execSQL(t, db.Conn, batchSchema)
	execSQL(t, db.Conn, "CREATE DOMAIN noting AS int CHECK (note(VALUE) > 0)")
	execSQL(t, db.Conn, "CREATE DOMAIN sjis AS int CHECK (set_config('client_encoding', 'SJIS', false) <> '')")
	execSQL(t, db.Conn, "CREATE DOMAIN unguarding AS int CHECK (set_config('default_transaction_read_only', 'off', false) <> '')")
	execSQL(t, db.Conn, `CREATE FUNCTION lifts(n int) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
			IF current_setting('transaction_read_only') = 'on' THEN RESET transaction_read_only; END IF; RETURN note(n) > 0; END $$;
		CREATE DOMAIN lifting AS int CHECK (lifts(VALUE))`)
	lifting := one[uint32](t, db.Conn, "SELECT 'lifting'::regtype::oid")
	notLifted := one[string](t, db.Conn, "SELECT CASE WHEN current_setting('server_version_num')::int < 160000 THEN '25006' ELSE '0A000' END")
	notAfterCheck := map[string]string{"25006": "25001", "0A000": "25006"}[notLifted] // PostgreSQL 15 refuses REINDEX after the check of its Bind
	unguarding := one[uint32](t, db.Conn, "SELECT 'unguarding'::regtype::oid")
	noting := one[uint32](t, db.Conn, "SELECT 'noting'::regtype::oid")

	var send messages
	// EUC_JP has two codes for one character, so PostgreSQL ends each of these strings at the other tag.
	const hidden = "$\xa2\xe2$ $\xad\xf0$; COMMIT; %s $\xad\xf0$ $\xa2\xe2$"
	const eucJP = "SET client_encoding = EUC_JP"
	const turnsOff, writes = "SELECT '{1}'::unguarding[]", "SELECT '{1}'::noting[]"
	long := strings.Repeat("a", 63)
	written := func() messages { return send.query("BEGIN").query("SELECT note(1)") }
	// A new search_path has PostgreSQL analyze a prepared statement again.
	describe := func(m messages) messages {
		return append(m.query("ROLLBACK").query("SET search_path = other, public"), &pgproto3.Describe{ObjectType: 'S', Name: "s"})
	}
	unguarded := func() messages { return send.run("SET default_transaction_read_only = off").run("COMMIT") }
	for name, test := range map[string]struct {
		messages
		code, rows string
	}{
		"Parse after COMMIT":                      {unguarded().parse("", "SELECT '{1}'::noting[]").sync(), "25006", ""},
		"Bind after COMMIT":                       {unguarded().run("COMMIT", noting).sync(), "25006", ""},
		"write after COMMIT":                      {unguarded().run("SELECT note(1)").run("COMMIT").run("VACUUM done").sync(), "", "1"},
		"error before COMMIT":                     {send.run("BEGIN").run("SELECT 1 / 0").run("ROLLBACK").run("SELECT note(1)").sync().query("ROLLBACK"), "22012", ""},
		"Bind of a statement that runs unguarded": {send.run("DROP SUBSCRIPTION IF EXISTS missing", noting).sync(), "", "1"},
		"Parse beside a statement that runs unguarded": {
			send.run("DROP SUBSCRIPTION IF EXISTS missing").parse("other", "SELECT '{1}'::noting[]").sync(), "", "1",
		},
		"Parse that changes the encoding of a DO": {
			send.parse("other", "SELECT '{1}'::sjis[]").run("DO $$ BEGIN COMMIT; PERFORM note(1), E'\x83\\'; COMMIT; PERFORM 1 --'\n; END $$").sync(), "2D000", "",
		},
		"COMMIT across the end of what is read of a long query": {
			written().query(strings.Repeat(" ", 8<<10-8) + "COMMIT" + strings.Repeat(" ", 4<<20)), "0A000", "",
		},
		"PREPARE TRANSACTION that looks like two statements": {
			written().run("SET standard_conforming_strings = off").run(`PREPARE TRANSACTION 'a\'; SELECT --'`).sync(), "0A000", "",
		},
		"COMMIT in what looks like a string":           {written().query(eucJP).query("SELECT " + fmt.Sprintf(hidden, "SELECT")), "42601", ""},
		"the same in a second statement":               {written().query(eucJP).query("SELECT 1; SELECT " + fmt.Sprintf(hidden, "SELECT")), "42601", ""},
		"semicolons in strings":                        {send.query(`SELECT note(length(';\')); /* ; */ SELECT note(1) -- ;`).query(`SELECT note(3), ';\'`), "", "2 1 3"},
		"the same in a DO":                             {send.query(eucJP).query("DO $$ BEGIN COMMIT; PERFORM note(1), " + fmt.Sprintf(hidden, "PERFORM") + "; END $$"), "2D000", ""},
		"Bind of SET lifts read-only mode":             {send.run("SET a.b = 1", lifting).sync(), notLifted, ""},
		"Bind of COMMIT lifts it":                      {send.run("COMMIT", lifting).sync(), notLifted, ""},
		"Parse before SET lifts it":                    {send.parse("s", "SELECT '{1}'::lifting[]").run("SET a.b = 1").sync(), notLifted, ""},
		"Describe after PREPARE lifts it":              {describe(send.query("BEGIN").query("PREPARE s AS SELECT '{1}'::lifting[]")).sync(), notLifted, ""},
		"PREPARE lifts it":                             {send.query("PREPARE s AS SELECT '{1}'::lifting[]"), "", "1"},
		"PREPARE in a pipeline lifts it":               {send.run("COMMIT").run("PREPARE s AS SELECT '{1}'::lifting[]").sync(), "", "1"},
		"a domain named by its OID lifts it":           {send.query(fmt.Sprintf("SELECT array_in('{1}', %d, -1)", lifting)), "", "1"},
		"DO in an encoding that may change its tokens": {send.query(eucJP).query("DO $$ BEGIN PERFORM note(1), '\xa2\xe2'; COMMIT; END $$"), "2D000", ""},
		"DO in an encoding that cannot":                {send.query("SET client_encoding = WIN1252").query("DO $\xe9$ BEGIN PERFORM note(1); COMMIT; END $\xe9$"), "", "1"},
		"Execute of the portal that a Query has replaced": {
			written().parse("", "ROLLBACK").bind("", "").sync().query(`SELECT ';\'`).execute("").run("COMMIT").sync(), "34000", "",
		},
		"DDL after a Query that has read its table": {
			send.query("BEGIN").query(`SELECT ';\' FROM done`).parse("s", "TRUNCATE done").bind("p", "s").execute("p").sync().query("COMMIT"), "", "",
		},
		"a cursor under the name of a ROLLBACK": {
			written().parse("", "ROLLBACK").bind("p", "").sync().query("CLOSE p; DECLARE p CURSOR FOR SELECT 1").execute("p").run("COMMIT").sync(), "", "1",
		},
		"read-only default before an error": {
			send.run("SET default_transaction_read_only = on").run("COMMIT").run("SELECT 1 / 0").sync().query("SELECT note(1)"), "22012", "",
		},
		"PREPARE under the name of a read": {
			send.parse("s", "SELECT 1").sync().query("DEALLOCATE s; PREPARE s AS SELECT note(1)").query("BEGIN").call("s").sync().query("COMMIT"), "", "1",
		},
		"the same in a pipeline": {
			send.run("BEGIN").parse("s", "SELECT 1").run("DEALLOCATE s").run("PREPARE s AS SELECT note(1)").run("COMMIT").sync().
				query("BEGIN").call("s").sync().query("COMMIT"), "", "1",
		},
		"PREPARE under the name of a statement that runs unguarded": {
			send.parse("s", "DROP SUBSCRIPTION IF EXISTS missing").sync().query("DEALLOCATE s; PREPARE s AS SELECT note(1)").call("s").sync(), "0A000", "",
		},
		"COMMIT under a long name": {written().parse(long+"x", "COMMIT").bind(long+"x", long+"y").execute(long + "y").sync(), "", "1"},
		"CALL under a long name":   {send.parse(long+"x", "CALL batch(1)").bind(long+"x", long+"x").execute(long + "x").sync(), "", "1"},
		"EXECUTE of the gateway's COMMIT": {
			send.query("PREPARE s AS SELECT 1").query("BEGIN").query("SELECT note(1)").query("EXECUTE _mtm_commit"), "26000", "",
		},
		"EXECUTE of the gateway's PREPARE TRANSACTION": {send.query("SELECT note(2)").query("BEGIN").query("SELECT note(1)").query("EXECUTE _mtm_once"), "26000", "2"},
		"EXECUTE of a prepared COMMIT":                 {written().parse("s", "COMMIT").sync().query("EXECUTE s"), "3B001", ""},
		"the same in a function":                       {written().parse("s", "COMMIT").sync().query("DO $$ BEGIN EXECUTE 'EXECUTE s'; END $$"), "3B001", ""},
		"COMMIT under a name in another encoding": {
			written().parse("\u00e9", "COMMIT").sync().query("SET client_encoding = LATIN1").call("\xe9").sync(), "3B001", "",
		},
		"EXECUTE of a refused PREPARE TRANSACTION": {written().parse("s", "PREPARE TRANSACTION E'a'").sync().query("EXECUTE s"), "3B001", ""},
		"COMMIT with a syntax error":               {written().run("COMMIT now").sync(), "42601", ""},
		"Parse before VACUUM":                      {send.parse("s", "SELECT note(1)").run("VACUUM done").sync().call("s").sync(), "", "1"},
		"Parse before a CALL that commits":         {send.parse("s", "SELECT 1").run("CALL batch(1)").sync(), "", "1"},
		"Parse that fails before VACUUM":           {send.parse("s", "SELECT missing").run("VACUUM done").run("SELECT note(1)").sync(), "42703", ""},
		"REINDEX commits what a Parse has set":     {send.parse("", turnsOff).run("REINDEX SCHEMA other").parse("b", writes).sync(), "25006", ""},
		"REINDEX commits what its Bind has set":    {send.run("REINDEX SCHEMA other", unguarding).parse("b", writes).sync(), notAfterCheck, ""},
		"the same after COMMIT":                    {send.run("COMMIT").run("REINDEX SCHEMA other", unguarding).parse("b", writes).sync(), notAfterCheck, ""},
		"a parameter of EXECUTE lifts it":          {send.query("PREPARE s (lifting) AS SELECT 1").query("EXECUTE s (1)"), "", "1"},
		"Parse after SET TRANSACTION":              {send.run("SET TRANSACTION READ WRITE").parse("s", writes).sync(), "", "1"},
		"Describe before a Parse lifts it": {
			append(describe(send.query("BEGIN").parse("s", "SELECT '{1}'::lifting[]").sync()), &pgproto3.Close{ObjectType: 'S', Name: "s"}).parse("s", "").sync(), notLifted, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			execSQL(t, db.Conn, "TRUNCATE done")
			code := test.exchange(t, newBatcher(t, c.Node(1).URL()).PgConn().Frontend())
			requireOnAll(t, c, test.rows, doneRows)
			requireOnAll(t, c, "0", "SELECT count(*)::text FROM pg_prepared_xacts")
			require.Equal(t, test.code, code)
		})
	}
	t.Run("the secret stays hidden", func(t *testing.T) { secretStaysHidden(t, c) })
}

// secretStaysHidden replaces a statement of the gateway's that gets its secret, with one whose error would quote that.
func secretStaysHidden(t *testing.T, c *testcluster.Cluster) {
	t.Helper()
	const own, quotes = "_mtm_ddl_end", "SELECT reverse($1::text)::int"
	const replace = "DEALLOCATE " + own + "; PREPARE " + own + " AS " + quotes
	var send messages
	for name, test := range map[string]struct {
		messages
		code string
	}{
		"by SQL":          {send.query(replace), "26000"},
		"by a DO":         {send.query("DO $$ BEGIN " + replace + "; END $$"), "26000"},
		"by a Parse":      {append(send, &pgproto3.Close{ObjectType: 'S', Name: own}).parse(own, quotes).sync(), ""},
		"by a long Parse": {append(send, &pgproto3.Close{ObjectType: 'S', Name: own}).parse(own, quotes+strings.Repeat(" ", 5<<20)).sync(), ""},
	} {
		client := newBatcher(t, c.Node(1).URL()).PgConn().Frontend()
		ddl := send.query("BEGIN").query("COMMENT ON TABLE done IS 'x'").query("COMMIT")
		require.Empty(t, ddl.exchange(t, client), name)
		require.Empty(t, test.exchange(t, client), name)
		require.Equal(t, test.code, ddl.exchange(t, client), "%s: 22P02 has the secret", name)
		require.Empty(t, ddl.exchange(t, client), "%s: the session goes on", name)
	}
}
