package procedure

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/statement"
)

func procedureOf(source string) original {
	return original{Schema: "s", Name: "p", Stem: "p", Procedure: true, Copyable: true, Source: source}
}

func rewritten(text string) (string, bool) {
	st, ok := Read(text, true)
	if !ok {
		return text, false
	}
	st.Redirects = func(string) bool { return true }
	p, _, ok := newRewriter(&st, func(written string) []original {
		return map[string][]original{
			"commits": {procedureOf("BEGIN COMMIT; END")}, `s."commits"`: {procedureOf("BEGIN COMMIT; END")}, "plain": {procedureOf("BEGIN END")},
			"pg_advisory_lock": {procedureOf("BEGIN COMMIT; END")},
			"mixed":            {procedureOf("BEGIN COMMIT; END"), {Schema: "s", Procedure: true, Source: "x"}},
		}[written]
	}).statement()
	if !ok {
		return text, false
	}
	return statement.Apply(text, p), true
}

func TestOnlyWhatCanCommitIsRewritten(t *testing.T) {
	for text, want := range map[string]bool{
		"CALL commits()": true, `; call s."commits" ();`: true, "DO $$ BEGIN CALL commits(); END $$": true, "DO 'BEGIN ROLLBACK; END' LANGUAGE plpgsql": true,
		"CALL plain()": false, "CALL mixed()": false, "CALL unknown()": false, "CALL d.s.commits()": false, "SELECT commits()": false,
		"DO LANGUAGE plperl 'BEGIN COMMIT; END'": false, `DO $$ BEGIN PERFORM '\'; COMMIT; --'; END $$`: false, "DO $$ BEGIN CALL plain(); END $$": false,
		"DO $$ BEGIN CREATE TEMP TABLE t () ON COMMIT DROP; commit := CASE WHEN a THEN commit ELSE call END; END $$": false,
		"DO $$ BEGIN ROLLBACK; COMM\xddT; END $$": false, "DO $$ BEGIN ROLLBACK; COMMİT; END $$": false,
		"DO $$ BEGIN ROLLBACK; COMMIT AND CHA\xddN; END $$": false, "DO $$ BEGIN ROLLBACK; COMMIT AND NO CHAİN; END $$": false,
		"DO $$ BEGIN COMMIT; END; COMMIT $$":                    false,
		`DO $$ BEGIN PERFORM '\\', '\d', E'\''; COMMIT; END $$`: true,
	} {
		_, ok := rewritten(text)
		require.Equal(t, want, ok, text)
	}
}

func TestEveryPlaceOfAStatementGetsItsHook(t *testing.T) {
	for _, place := range []string{"BEGIN ? END", "BEGIN NULL;? END", "BEGIN IF a THEN/**/? END IF; END", "BEGIN CASE WHEN a THEN NULL; ELSE ? END CASE; END",
		"BEGIN <<l>> Loop ? END LOOP; END", "BEGIN EXCEPTION WHEN OTHERS THEN ? END", "BEGIN DO 'BEGIN ? END'; END"} {
		for inner, hook := range map[string]string{
			"commit;": "arm_commit(mtm.call_slot()) IS NOT NULL THEN COMMIT; END IF; IF mtm.await", "COMMIT AND CHAIN;": "THEN COMMIT AND CHAIN; END IF; IF mtm.await_commit(mtm.call_slot()) THEN COMMIT AND CHAIN;",
			"CALL s.in();": "BEGIN CALL s.in(); EXCEPTION", "CALL é[();": "BEGIN CALL é[(); EXCEPTION", "CALL between.p();": "BEGIN CALL between.p(); EXCEPTION",
			"CALL commits();": `BEGIN CALL commits ( ) ; EXCEPTION WHEN SQLSTATE 'MTM00' THEN RAISE; END; ELSE CALL  mtm."p_`, "CALL mixed();": "BEGIN CALL mixed(); EXCEPTION", `CALL U&"p"();`: `BEGIN CALL U&"p"(); EXCEPTION`,
			"DO LANGUAGE other $o$ $o$;": "BEGIN DO LANGUAGE other $o$ $o$; EXCEPTION",
		} {
			text, ok := rewritten("DO $$ BEGIN ROLLBACK; " + strings.Replace(place, "?", inner, 1) + "; END $$")
			require.True(t, ok)
			require.Contains(t, text, hook)
			require.NotContains(t, text, "\n")
		}
	}
}

func TestNamesThatLookLikeStatementsAreQuoted(t *testing.T) {
	for code, want := range map[string]string{
		"DECLARE n int; call record; BEGIN COMMIT; END":                                           `"call"  record;`,
		"DECLARE n int; CALL numeric(9, 2); BEGIN COMMIT; END":                                    `"call"  numeric(9, 2);`,
		"BEGIN COMMIT; PERFORM CASE WHEN a THEN call LIKE ('x') END; END":                         `"call"  LIKE`,
		"BEGIN COMMIT; n := CASE WHEN a THEN declare END; CALL unknown(); END":                    "BEGIN CALL unknown(); EXCEPTION",
		"BEGIN <<l>> DECLARE n int; BEGIN CALL unknown(); END; COMMIT; END":                       "BEGIN CALL unknown(); EXCEPTION",
		"BEGIN IF (CASE WHEN a THEN b END) THEN CALL unknown(); END IF; COMMIT; END":              "BEGIN CALL unknown(); EXCEPTION",
		"BEGIN FOR n IN 1..2 LOOP CALL unknown(); END LOOP; COMMIT; END":                          "BEGIN CALL unknown(); EXCEPTION",
		"#print_strict_params on\nBEGIN CASE n WHEN 1 THEN CALL unknown(); END CASE; COMMIT; END": "BEGIN CALL unknown(); EXCEPTION",
	} {
		text, ok := rewritten("DO $$" + code + "$$")
		require.True(t, ok, code)
		require.Contains(t, text, want)
	}
}

func TestOnlyLocksThatRunNowAreRedirected(t *testing.T) {
	text, _ := rewritten("DO $$ BEGIN PERFORM pg_advisory_lock(1), pg_catalog.pg_advisory_unlock(1), s.pg_advisory_lock(2); " +
		"CREATE VIEW v AS SELECT pg_advisory_lock(3); COMMIT; END $$")
	require.Contains(t, text, "PERFORM  mtm.pg_advisory_lock(1),  mtm.pg_advisory_unlock(1), s.pg_advisory_lock(2); CREATE VIEW v AS SELECT pg_advisory_lock(3)")
	text, _ = rewritten("DO $$ BEGIN CREATE FUNCTION f() RETURNS void BEGIN ATOMIC SELECT 1; SELECT pg_advisory_lock(3); END; COMMIT; END $$")
	require.NotContains(t, text, "mtm.pg_advisory")
}

func TestFirstColumn(t *testing.T) {
	for row, want := range map[string]string{"()": "", "(t,x)": "t", `("a ""b"", \\",c)`: `a "b", \`, `("",x)`: "", "(,x)": ""} {
		require.Equal(t, want, FirstColumn(row), row)
	}
}

func FuzzRewrite(f *testing.F) {
	f.Add("DO $$ <<l>> DECLARE call int; BEGIN CALL pg_advisory_lock(pg_advisory_lock(1), ARRAY[2]); END $$")
	f.Add("DO $$ #option dump\n BEGIN CALL commits(); DO 'BEGIN COMMIT; END'; RETURN; END $$")
	f.Add("DO $$ BEGIN COMMIT; CALL a(CASE WHEN b THEN call c( END $$")
	f.Fuzz(func(t *testing.T, text string) {
		if changed, ok := rewritten(text); ok && !strings.Contains(strings.ToLower(text), "rollback") { // a ROLLBACK needs no hook
			require.Contains(t, changed, "mtm.")
		}
	})
}
