package logrep_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

// The member's own trigger, which is internal so that it fires, counts the rows that the applying transaction has read.
func TestKeysOfOtherTypesUseTheirIndex(t *testing.T) {
	testsize.Long(t)
	const size = 500
	setup := []string{`CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext; CREATE EXTENSION ltree SCHEMA ext;
		CREATE DOMAIN email AS ext.citext; CREATE TYPE duo AS (a ext.citext, b int); CREATE TABLE reads (tab text, n bigint);
		CREATE FUNCTION count_reads() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO public.reads SELECT TG_TABLE_NAME,
			pg_stat_get_xact_tuples_returned(TG_RELID) + sum(pg_stat_get_xact_tuples_returned(indexrelid)) FROM pg_index WHERE indrelid = TG_RELID; RETURN NULL; END $$`}
	tables := map[string]string{
		"by_citext": "g::text::ext.citext", "by_ltree": "g::text::ext.ltree", "by_domain": "g::text::email",
		"by_composite": "ROW(g::text, NULL)::duo", "by_array": "ARRAY[g::text::ext.citext]", "keyless": "g::text::ext.ltree",
	}
	for name, key := range tables {
		index := "ALTER TABLE %[1]s ADD PRIMARY KEY (k)"
		if name == "keyless" {
			index = "CREATE INDEX ON %[1]s (k); ALTER TABLE %[1]s REPLICA IDENTITY FULL"
		}
		setup = append(setup, fmt.Sprintf("CREATE TABLE %[1]s AS SELECT %[2]s AS k, g AS v FROM generate_series(1, %[3]d) g; "+index, name, key, size))
	}
	setup = append(setup, "CREATE TABLE child (c ext.citext REFERENCES by_citext, l ext.ltree REFERENCES by_ltree)")
	bothWays(t, setup, func(t *testing.T, p *pair, commit func(...string)) {
		for name := range tables {
			p.B.Exec(fmt.Sprintf(`CREATE TRIGGER count_reads AFTER UPDATE OR DELETE ON %[1]s EXECUTE FUNCTION count_reads();
				ALTER TABLE %[1]s ENABLE REPLICA TRIGGER count_reads; UPDATE pg_trigger SET tgisinternal = true WHERE tgname = 'count_reads'`, name))
			commit("UPDATE "+name+" SET v = 0 WHERE v > 490", "DELETE FROM "+name+" WHERE v = 490")
			require.Equal(t, size-1, p.Same(name))
		}
		require.Len(t, p.B.Rows(fmt.Sprintf("SELECT tab FROM reads GROUP BY tab HAVING max(n) < %d", size)), len(tables))
		commit("INSERT INTO by_citext VALUES ('Ann', 0)", "INSERT INTO child VALUES ('ANN', '7')", "UPDATE by_citext SET k = 'ann' WHERE k::text = 'Ann'")
		require.Equal(t, size+1, p.Same("by_citext", "child"))
	})
}

func TestAnOwnerWhoMayNotUseTheSchemaOfItsKey(t *testing.T) {
	p := newPair(t, weakRole, `CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext;
		CREATE TABLE t (k ext.citext PRIMARY KEY, v int CHECK (now() IS NOT NULL)); ALTER TABLE t OWNER TO weak`)
	p.Commit("INSERT INTO t VALUES ('a', 1)", "UPDATE t SET v = 2")
	require.Equal(t, 1, p.Same("t"))
}
