package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInstallMakesUnloggedTablesLogged(t *testing.T) {
	const (
		tables = `CREATE UNLOGGED TABLE hen (id serial PRIMARY KEY, egg int); CREATE UNLOGGED TABLE egg (id int PRIMARY KEY, hen int REFERENCES hen);
			ALTER TABLE hen ADD FOREIGN KEY (egg) REFERENCES egg; INSERT INTO hen DEFAULT VALUES; INSERT INTO egg VALUES (1, 1);
			CREATE FUNCTION one() RETURNS int IMMUTABLE RETURN 1;
			CREATE FUNCTION next(i int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN i + public.one(); END';
			CREATE UNLOGGED TABLE keyless AS SELECT 1 AS n; CREATE INDEX ON keyless (next(n)); CREATE UNLOGGED SEQUENCE alone`
		unlogged = `SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class
			WHERE relpersistence = 'u' AND relkind IN ('r', 'S') AND relnamespace = 'public'::regnamespace`
	)
	for route, want := range map[Route]string{RouteLocal: "alone", RouteLeader: "alone egg hen hen_id_seq keyless"} {
		conn := connectAs(t, newDatabase(t), "postgres")
		mustExec(t, conn, tables)
		p := threeNodes(1)
		p.Route = route
		require.NoError(t, Install(testContext(t), conn, p))
		require.Equal(t, []string{want}, query(t, conn, unlogged), route)
		require.Equal(t, []string{"1|1"}, query(t, conn, `SELECT hen, n FROM egg, keyless`), route)
		mustExec(t, conn, `UPDATE keyless SET n = 2`) // it has a replica identity
		failsWith(t, conn, "23503", `UPDATE hen SET egg = 2`)
		require.Equal(t, []string{"f", "f"}, query(t, conn, `SELECT contype FROM pg_constraint WHERE confrelid IN ('hen'::regclass, 'egg'::regclass)`), route)
	}
}
