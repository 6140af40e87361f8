package logrep_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRowsAreFoundInTheCollationOfTheirKey(t *testing.T) {
	p := newPair(t, `CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
		CREATE TABLE cased (k text COLLATE caseless NOT NULL, v int);
		CREATE UNIQUE INDEX exact ON cased (k COLLATE "C");
		ALTER TABLE cased REPLICA IDENTITY USING INDEX exact`)
	p.Commit("INSERT INTO cased SELECT c || g, 0 FROM unnest('{a,A}'::text[]) c, generate_series(1, 100) g")
	p.Commit(`UPDATE cased SET v = 1 WHERE k COLLATE "C" = 'a1'`, `DELETE FROM cased WHERE k COLLATE "C" = 'a2'`)
	require.Equal(t, 199, p.Same("cased"))
	p.Commit(`UPDATE cased SET v = 2 WHERE k COLLATE "C" LIKE 'A%'`)
	require.Equal(t, 199, p.Same("cased"))
	p.Commit(`DELETE FROM cased WHERE k COLLATE "C" LIKE 'a%'`)
	require.Equal(t, 100, p.Same("cased"))
}
