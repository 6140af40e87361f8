package scenario

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
	"mtm/testcluster"
)

// This file has the parts of TestEveryDatabase in which the other nodes copy a database from one.

func inTemplate(t *testing.T, c *testcluster.Cluster, sql string) {
	db := c.In("template1").Node(1).ConnectPg()
	execSQL(t, db, sql)
	require.NoError(t, db.Close(t.Context()))
}

func templateHasObjects(t *testing.T, c *testcluster.Cluster) {
	inTemplate(t, c, "CREATE EXTENSION citext; CREATE TABLE seed (id serial PRIMARY KEY, word citext); INSERT INTO seed (word) VALUES ('A'); GRANT ALL ON seed, seed_id_seq TO public")
	defer inTemplate(t, c, "DROP TABLE seed; DROP EXTENSION citext")
	dev := connectAs(t, c.Node(1), "dev", nil, nil)
	execSQL(t, dev, "CREATE DATABASE suite CONNECTION LIMIT 77")
	require.Equal(t, mtm.CodeNotSupported, stateOf(t, c.Node(2).Connect(), "CREATE DATABASE other"), "node 2's template would give another database")
	for _, n := range c.In("suite").Nodes() {
		visit(t, n, func(db *pgx.Conn) {
			require.Equal(t, n.ID, one[int](t, db, "SELECT count(*) FROM seed WHERE word = 'a'"))
			require.Equal(t, "dev 77", one[string](t, db, "SELECT datdba::regrole || ' ' || datconnlimit FROM pg_database WHERE datname = 'suite'"))
			execSQL(t, db, "INSERT INTO seed (word) VALUES ('a')")
		})
	}
	requireVerified(t, c)
	execSQL(t, dev, "DROP DATABASE suite")
	awaitDatabases(t, c, "")
}

// createdFromTemplate does what createdb and dropdb do if they connect to template1.
func createdFromTemplate(t *testing.T, c *testcluster.Cluster) {
	for _, objects := range []string{"CREATE EXTENSION citext", "DROP EXTENSION citext"} {
		inTemplate(t, c, objects)
		dev := connectAs(t, c.In("template1").Node(1), "dev", nil, nil)
		execAll(t, dev, "create database first connection limit 77", "ALTER DATABASE first RENAME TO suite")
		require.Equal(t, "42P04", stateOf(t, dev, "CREATE DATABASE suite"))
		require.Equal(t, "42704", stateOf(t, dev, "CREATE DATABASE other TABLESPACE missing"))
		require.Equal(t, mtm.CodeNotSupported, stateOf(t, dev, "SELECT 1; DROP DATABASE suite"))
		for _, n := range c.In("suite").Nodes() {
			visit(t, n, func(db *pgx.Conn) {
				require.Equal(t, objects[0] == 'C', one[bool](t, db, "SELECT to_regtype('citext') IS NOT NULL"))
				require.Equal(t, "dev 77", one[string](t, db, "SELECT datdba::regrole || ' ' || datconnlimit FROM pg_database WHERE datname = 'suite'"))
			})
		}
		execSQL(t, dev, "DROP DATABASE suite")
		require.NoError(t, dev.Close(t.Context()))
		awaitDatabases(t, c, "")
	}
}

func additionNeedsRoles(t *testing.T, c *testcluster.Cluster) {
	inTemplate(t, c, "CREATE DATABASE moved TEMPLATE template0")
	inTemplate(t, c, "CREATE ROLE mover; GRANT CREATE ON DATABASE moved TO mover")
	out, code := mtmctl(t, "databases", "add", "moved", "--dry-run", "--dev", c.Dev().Dir())
	require.NotZero(t, code)
	require.Contains(t, out, `node 3 lacks roles that database "moved" needs: mover`)
	inTemplate(t, c, "DROP DATABASE moved")
	inTemplate(t, c, "DROP ROLE mover")
}
