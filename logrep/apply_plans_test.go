package logrep_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWorkerPlansAStatementByKeyOnce(t *testing.T) {
	p := newPair(t, `CREATE TABLE keyed (id int PRIMARY KEY); CREATE TABLE watched (id int PRIMARY KEY);
		CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parted DEFAULT; INSERT INTO parted VALUES (1);
		CREATE TABLE child (id int PRIMARY KEY REFERENCES parted)`)
	p.B.Exec(`CREATE TABLE seen (line text);
		CREATE FUNCTION look() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
			INSERT INTO public.seen SELECT concat_ws(' ', t, sum(generic_plans), sum(custom_plans), current_setting('plan_cache_mode'))
			FROM pg_prepared_statements, unnest(ARRAY['keyed', 'child']) t WHERE statement ~ ('^INSERT INTO "public"."' || t) GROUP BY t;
			END $$;
		CREATE FUNCTION code(id int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM public.look(); RETURN id; END $$;
		CREATE INDEX ON watched (code(id))`)

	p.Commit("INSERT INTO keyed VALUES (1)")
	p.Commit("INSERT INTO child VALUES (1)")
	p.Commit("INSERT INTO keyed VALUES (2)", "INSERT INTO watched VALUES (1)")

	// A table with a partitioned parent, and a user's code, are planned as usual, and so are the rows that are sent with theirs.
	require.Equal(t, []string{"|child 0 1 auto", "|keyed 1 1 auto"}, p.B.Rows("SELECT line FROM seen ORDER BY 1"))
}
