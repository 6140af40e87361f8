package scenario

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"mtm/testcluster"
	"mtm/testcluster/devcluster"
)

// TestAwayForTooLong: a node that comes back tells how far behind it is. One that has missed more than the others' journals keep says that it
// needs a fresh copy, serves nobody, and gets one under its own number, as docs/install.md tells.
func TestAwayForTooLong(t *testing.T) {
	testcluster.Long(t)
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, Database: "shop", MtmdSettings: []string{"journal_retention=1MB"}})
	execSQL(t, c.Node(1).Connect(), "CREATE TABLE missed (id bigserial PRIMARY KEY, v text)")
	lose := func() {
		c.Node(3).Kill()
		for id := 1; id <= 2; id++ {
			awaitWithout(c.Node(id), c.Node(3))
		}
	}

	lose()
	for range 60 { // 2 MB each
		execSQL(t, c.Node(1).Connect(), "INSERT INTO missed (v) SELECT repeat(md5(i::text), 32) FROM generate_series(1, 2000) i")
	}
	c.Node(3).Start()
	pg := c.Node(3).ConnectPg()
	var seen []string
	await(t, c, "progress of a node that catches up", func() error {
		if !one[bool](t, pg, `SELECT coalesce(s.status IN ('catchup', 'recovery') AND donor IN (1, 2) AND bytes_behind > 1000000 AND rows_behind > 100
				AND bytes_per_second > 0 AND time_left > '0', false) FROM mtm.recovery(), mtm.status() s`) {
			seen = append(seen, one[string](t, pg, "SELECT format('%s %s', r, s.status) FROM mtm.recovery() r, mtm.status() s"))
			return fmt.Errorf("%q", slices.Compact(seen))
		}
		return nil
	})
	whole(t, c)
	require.Equal(t, 60*2000, one[int](t, pg, "SELECT count(*) FROM missed"))
	c.RequireEqual()
	execSQL(t, c.Node(1).Connect(), "TRUNCATE missed") // the copy need not take these too

	lose()
	journals := func() (first []string) {
		for id := 1; id <= 2; id++ {
			all, err := filepath.Glob(filepath.Join(dataDir(c.Node(id)), "log", "*"))
			require.NoError(t, err)
			first = append(first, slices.Min(all))
		}
		return first
	}
	for was := journals(); was[0] == journals()[0] || was[1] == journals()[1]; { // a journal gives up what precedes its last checkpoint
		var g errgroup.Group
		for id := 1; id <= 2; id++ { // a checkpoint comes after so many records, and more clients would share them in groups
			db := c.Node(id).Connect()
			g.Go(func() error {
				for range 250 {
					if _, err := db.Exec(t.Context(), "INSERT INTO missed (v) VALUES (repeat('x', 3000))"); err != nil {
						return err
					}
				}
				return db.Close(t.Context())
			})
		}
		require.NoError(t, g.Wait())
	}
	c.Node(3).Start()
	await(t, c, "what node 3 says", func() error {
		db, err := c.Node(3).ConnectErr(t.Context())
		if err == nil {
			defer db.Close(t.Context())
			_, err = db.Exec(t.Context(), "SELECT * FROM missed")
		}
		if sqlState(err) != "57P03" || detailOf(err) == "" {
			return fmt.Errorf("node 3 answers: %w", err)
		}
		if out, _ := mtmctl(t, "status", "--dev", c.Dev().Dir()); !strings.Contains(out, "and needs a fresh copy") || !strings.Contains(detailOf(err), "and needs a fresh copy") {
			return fmt.Errorf("%s\n%s", detailOf(err), out)
		}
		return nil
	})

	out, code := mtmctl(t, "drop-node", "3", "--dev", c.Dev().Dir())
	require.Zero(t, code, out)
	c.Node(3).StopMtmd()
	require.NoError(t, os.RemoveAll(dataDir(c.Node(3))))
	pg.Close(t.Context()) //nolint:errcheck // it was killed with its server
	cfg, err := pgx.ParseConfig(c.Node(3).PgURL())
	require.NoError(t, err)
	cfg.Database = "postgres"
	server, err := pgx.ConnectConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer server.Close(t.Context())
	execAll(t, server, "DROP DATABASE shop", "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname LIKE 'mtm%'",
		"CREATE DATABASE shop TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C'")
	c.Node(3).StartMtmd()
	require.NoError(t, c.Dev().Join(t.Context(), 3, devcluster.AddOptions{}))
	whole(t, c)
	c.RequireEqual()
}
