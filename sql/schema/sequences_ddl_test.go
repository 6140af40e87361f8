package schema

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// The values are those that mtm itself has put into some node's catalog, which therefore does not change.
func TestDefinitionDoesNotDependOnSpelling(t *testing.T) {
	c := newCluster(t)
	c.ddl(t, `CREATE FUNCTION widen() RETURNS void LANGUAGE sql AS 'ALTER SEQUENCE t_id_seq INCREMENT 16 START 2'`)
	for ddl, want := range map[string]string{
		"ALTER/**/SEQUENCE public . T_ID_SEQ Increment -- c\n BY +016 START/* ; */2": "16|2",
		`ALTER SEQUENCE U&"\0074_id_seq" INCREMENT 16`:                               "16|1",
		`ALTER TABLE "t" ALTER id SET/**/INCREMENT/**/16, ALTER id TYPE bigint`:      "16|1",
		`DO $$ BEGIN EXECUTE 'ALTER SEQUENCE t_id' || '_seq STA' || 'RT 3'; END $$`:  "1|3",
		`SELECT widen()`: "16|2",
		`ALTER SEQUENCE t_id_seq CACHE 1 /* INCREMENT BY 16 START 2 */`:                                                "1|1",
		`ALTER TABLE t ADD note text DEFAULT 'increment 16'`:                                                           "1|1",
		`SET LOCAL mtm.sequence_mode = off; ALTER SEQUENCE t_id_seq INCREMENT 5`:                                       "5|1",
		`ALTER TABLE t RENAME TO u; ALTER SEQUENCE t_id_seq RENAME TO us; CREATE TABLE t (LIKE/**/u INCLUDING/**/ALL)`: "1|1",
	} {
		c.ddl(t, `DROP TABLE IF EXISTS t, u; CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY)`)
		c.ddl(t, ddl)
		for _, conn := range c {
			require.Equal(t, []string{want}, query(t, conn, `SELECT user_increment, user_start FROM mtm.sequences JOIN pg_sequence ON seqrelid = seqid
				WHERE seqid = 't_id_seq'::regclass AND (seqincrement, seqstart) = (set_increment, set_start) AND seqincrement >= 16 * user_increment`), ddl)
		}
	}
}

func TestAlteredIncrementKeepsValuesApart(t *testing.T) {
	c := newCluster(t)
	c.ddl(t, `CREATE SEQUENCE up; CREATE SEQUENCE wide INCREMENT 7 START 9000000000000000001; CREATE SEQUENCE down INCREMENT -1;
		CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY); CREATE TABLE copied (LIKE t INCLUDING ALL)`)
	for seq, sign := range map[string]int{"up": 1, "wide": 1, "down": -1, "copied_id_seq": 1} {
		var all []int
		for _, increment := range []int{1, 50, 16, 2, 48, 1000, 1} {
			c.ddl(t, fmt.Sprintf(`ALTER SEQUENCE %s INCREMENT %d`, seq, sign*increment))
			var values []int
			for _, conn := range c {
				for _, text := range query(t, conn, `SELECT nextval('`+seq+`') FROM generate_series(1, 5)`) {
					v, err := strconv.Atoi(text)
					require.NoError(t, err)
					require.NotContains(t, all, v, seq)
					values, all = append(values, v), append(all, v)
				}
			}
			slices.Sort(values)
			for i, v := range values[1:] {
				require.GreaterOrEqual(t, v-values[i], increment, "%s: %v", seq, values)
			}
		}
	}
}

func TestAlteredIncrementNeverGoesBack(t *testing.T) {
	conn := newNode(t, 2) // with an increment of 50 it starts at 562
	for _, mode := range []string{"ascending", "dense"} {
		mustExec(t, conn, `SET mtm.sequence_mode = `+mode+`; DROP SEQUENCE IF EXISTS s; CREATE SEQUENCE s; SELECT setval('s', 18);
			ALTER SEQUENCE s INCREMENT 50; ALTER SEQUENCE s INCREMENT 1`)
		require.Equal(t, []string{"t"}, query(t, conn, `SELECT nextval('s') > 18`), mode)
	}
}

func TestAlterLocksNoOtherSequence(t *testing.T) {
	conn := newNode(t, 2)
	other := connectAs(t, conn.Config().Database, "postgres")
	mustExec(t, conn, `CREATE SCHEMA north CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY); CREATE SCHEMA south CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY)`)
	for _, ddl := range []string{`BEGIN`, `ALTER TABLE south.t ADD start date`, `SET search_path = north`, `ALTER SEQUENCE t_id_seq INCREMENT 16`} {
		mustExec(t, conn, ddl)
	}
	require.Equal(t, []string{"south.t_id_seq"}, query(t, other, `SELECT seqrelid::regclass FROM pg_sequence FOR UPDATE SKIP LOCKED`))
	require.Equal(t, []string{"16"}, query(t, conn, `COMMIT; SELECT max(user_increment) FROM mtm.sequences`))
}

// Version 7 left the nodes one value apart when the increment grew.
func TestUpgradeDerivesSequencesAgain(t *testing.T) {
	c := newCluster(t)
	c.ddl(t, `SET mtm.sequence_mode = step; CREATE SEQUENCE pools; CREATE SEQUENCE plain; CREATE TABLE t (id int DEFAULT nextval('pools')); INSERT INTO t VALUES (1200);
		SELECT nextval('pools'), nextval('plain');
		UPDATE pg_sequence SET seqincrement = 800 WHERE seqrelid = 'pools'::regclass;
		UPDATE mtm.sequences SET user_increment = 50, set_increment = 800 WHERE seqid = 'pools'::regclass; UPDATE mtm.version SET version = 7`)
	require.Equal(t, "801, 802, 803", c.next(t, "pools", 1))
	for _, conn := range c {
		require.NoError(t, Upgrade(testContext(t), conn))
	}
	require.Equal(t, "1633 2449, 1378 2194, 1939 2755", c.next(t, "pools", 2))
	require.Equal(t, "17, 18, 19", c.next(t, "plain", 1))
}
