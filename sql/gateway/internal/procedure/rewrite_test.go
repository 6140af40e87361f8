package procedure

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/sql/statement"
)

func rewritten(text string) (string, bool) {
	w := rewriter{prefix: "call_", find: func(c callee) []original {
		return map[string][]original{
			"commits": {{Copyable: true, Source: "BEGIN COMMIT; END"}}, "plain": {{Copyable: true, Source: "BEGIN END"}},
			"mixed": {{Copyable: true, Source: "BEGIN COMMIT; END"}, {Source: "x"}},
		}[c.name]
	}}
	p, ok := w.statement(text)
	if !ok {
		return text, false
	}
	return statement.Apply(text, []statement.Patch{p}), true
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
			"commit;": "arm_commit(0) IS NOT NULL THEN COMMIT; END IF; IF mtm.await", "COMMIT AND CHAIN;": "THEN COMMIT AND CHAIN; END IF; IF mtm.await_commit(0) THEN COMMIT AND CHAIN;",
			"CALL s.in();": "BEGIN CALL s.in(); EXCEPTION", "CALL é[();": "BEGIN CALL é[(); EXCEPTION", "CALL between.p();": "BEGIN CALL between.p(); EXCEPTION",
			"CALL commits();": "CALL  mtm.call_1_();", "CALL mixed();": "BEGIN CALL mixed(); EXCEPTION", `CALL U&"p"();`: `BEGIN CALL U&"p"(); EXCEPTION`,
			"DO LANGUAGE other $o$ $o$;": "BEGIN DO LANGUAGE other $o$ $o$; EXCEPTION",
		} {
			text, ok := rewritten("DO $$ BEGIN ROLLBACK; " + strings.Replace(place, "?", inner, 1) + "; END $$")
			require.True(t, ok)
			require.Contains(t, text, hook)
			require.NotContains(t, text, "\n")
		}
	}
}

func TestFirstColumn(t *testing.T) {
	for row, want := range map[string]string{"()": "", "(t,x)": "t", `("a ""b"", \\",c)`: `a "b", \`, `("",x)`: "", "(,x)": ""} {
		require.Equal(t, want, firstColumn(row), row)
	}
}

func FuzzRewrite(f *testing.F) {
	f.Add("DO $$ #option dump\n BEGIN CALL commits(); DO 'BEGIN COMMIT; END'; RETURN; END $$")
	f.Add("DO $$ BEGIN COMMIT; CALL a(CASE WHEN b THEN call c( END $$")
	f.Fuzz(func(t *testing.T, text string) {
		if changed, ok := rewritten(text); ok {
			require.Contains(t, changed, "mtm.")
		}
	})
}
