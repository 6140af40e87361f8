package advise

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryRuleHasAdvice(t *testing.T) {
	for _, r := range rules {
		require.True(t, r.kind == notifies || r.kind == unpreparable || slices.ContainsFunc(advice, func(f Finding) bool { return f.Kind == r.kind }), r.kind)
	}
}

// The texts are as pg_stat_statements has them on a node.
func TestStatementsOnANode(t *testing.T) {
	for _, c := range []struct {
		by   author
		text string
		want []Kind
	}{
		{anyRole, `SELECT pg_catalog.pg_current_xact_id(), pg_catalog.pg_logical_emit_message($2, $3, $1::pg_catalog.text)`, nil},
		{anyRole, `SELECT FROM pg_catalog.pg_locks WHERE objid OPERATOR(pg_catalog.=) $1`, nil},
		{anyRole, `DELETE FROM ONLY "public"."k" WHERE ctid OPERATOR(pg_catalog.=) $1`, nil},
		{anyRole, `LOCK TABLE pg_catalog.pg_default_acl IN SHARE ROW EXCLUSIVE MODE`, nil},
		{anyRole, `TRUNCATE ONLY "public"."k" CASCADE`, nil},
		{sharedRole, `SELECT pg_terminate_backend(pid) FROM unnest($1::int4[]) pid`, nil},
		{sharedRole, `SELECT p.oid || $1 || p.xmin::text FROM pg_proc p`, nil},
		{mtmdAlone, `SELECT pg_export_snapshot()`, nil},

		{anyRole, `SELECT pg_catalog.txid_current()`, []Kind{TransactionID}},
		{anyRole, `SELECT pid FROM pg_stat_activity`, []Kind{OtherSessions}},
		{anyRole, `SELECT mtm.setval($1, max(id)) FROM t`, []Kind{DenseIDs}},
		{anyRole, `DO $$ BEGIN PERFORM mtm.setval('s', 1); END $$`, []Kind{DenseIDs}},
		{anyRole, `SELECT xmin, mtm.pg_advisory_xact_lock($1) FROM t`, []Kind{RowVersion}},
		{anyRole, `SET default_transaction_isolation = 'serializable'`, []Kind{Serializable}},
		{anyRole, `SET default_transaction_isolation TO $1`, []Kind{UnknownIsolation}},
		{anyRole, `SET TRANSACTION SNAPSHOT '00000003-0000001B-1'`, []Kind{ExportedSnapshot}},
		{sharedRole, `SELECT pg_cancel_backend($1)`, []Kind{CancelByPID}},
		{sharedRole, `SELECT count(*) FROM (SELECT * FROM pg_catalog.pg_locks WHERE classid OPERATOR(pg_catalog.<>) $1 OR classid IS NULL) pg_locks WHERE objid = $2`,
			[]Kind{AdvisoryLockLookup}},
		{sharedRole, `SELECT count(*) FROM (SELECT * FROM pg_catalog.pg_locks WHERE classid OPERATOR(pg_catalog.<>) $1 OR classid IS NULL) pg_locks`,
			[]Kind{OtherSessions}},
	} {
		statements, ok := sentStatements(c.text)
		require.True(t, ok, c.text)
		require.Equal(t, c.want, kindsOf(ofClients(statements, c.by)), c.text)
	}
}

func TestRefusalsInRoutines(t *testing.T) {
	for text, want := range map[string][]Kind{
		`IF a = 'x' THEN EXECUTE format('CREATE ROLE %I', a); END IF`: nil,
		`GRANT staff TO app`:                                         nil,
		`REVOKE ALL ON DATABASE d FROM app`:                          nil,
		`REASSIGN OWNED BY a TO b`:                                   nil,
		`ALTER EVENT TRIGGER e DISABLE`:                              {NestedDDL},
		`EXPLAIN ANALYZE CREATE TABLE a AS SELECT`:                   {NestedDDL},
		`SET session_replication_role = replica; DROP VIEW v`:        {NestedDDL},
		`DELETE FROM ONLY pg_catalog."pg_enum"`:                      {CatalogWrite},
		`GRANT ALL ON role TO app; DROP USER MAPPING FOR a SERVER s`: nil,
		`DELETE FROM pg_search_documents; comment := a FROM b`:       nil,
	} {
		statements, ok := storedStatements(text, routine)
		require.True(t, ok, text)
		require.Equal(t, want, kindsOf(statements), text)
	}
}

// Each of these would take many minutes if a matcher read the whole statement at each word.
func TestLongStatementsAreRead(t *testing.T) {
	const n = 50_000
	for text, want := range map[string][]Kind{
		strings.Repeat("then create index concurrently ", n/10) + strings.Repeat("then explain then grant ", n/10) + strings.Repeat(", ", n): nil,
		strings.Repeat("update (", n): nil,
		"update t set " + strings.Repeat("a = 1, ", n) + "c = 1 where " + strings.Repeat("b ", n) + "c": nil,
	} {
		statements, ok := storedStatements(text, routine)
		require.True(t, ok)
		require.Equal(t, want, kindsOf(statements), "%.40s", text)
	}
	_, ok := storedStatements("select 1 "+strings.Repeat("+", 1000)+"1", routine)
	require.False(t, ok)
}

func FuzzText(f *testing.F) {
	for _, text := range []string{"", `DO $a$ BEGIN EXECUTE E'\'' || U&'x' || "q"; END $a$`, "UPDATE t SET a = (1 WHERE a))", "mtm.", "SELECT '\x00'", "\xff"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fromClient, _ := sentStatements(text)
		inBody, _ := storedStatements(text, routine|noDDL|atLogin)
		kindsOf(ofClients(append(fromClient, inBody...), sharedRole))
		require.LessOrEqual(t, len([]rune(shorten(text))), MaxStatement)
	})
}
