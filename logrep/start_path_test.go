package logrep_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/pgtest"
)

// The scripts of PostGIS's extensions append a schema to the path with which the session began, and go on with that.
func TestReplayBeginsWithTheOriginsPath(t *testing.T) {
	p := newPair(t, "CREATE SCHEMA added; CREATE TYPE shape AS ENUM ('dot'); CREATE TABLE t (r regclass PRIMARY KEY)")
	path := `"$user", public`
	p.Commit(pgtest.DDL(ddltext.Message{StartPath: &path, SearchPath: "added", Text: `DO $$ BEGIN
		EXECUTE 'SET search_path = ' || (SELECT reset_val FROM pg_settings WHERE name = 'search_path') || ', added';
		CREATE TABLE added.layer (s shape);
		EXECUTE format('COMMENT ON TABLE layer IS %L', current_setting('search_path'));
	END $$`})...)
	require.Equal(t, []string{"|" + path + ", added"}, p.B.Rows("SELECT obj_description('added.layer'::regclass)"))

	p.B.Exec("ALTER TABLE t ADD path text DEFAULT current_setting('search_path')")
	p.Commit("INSERT INTO t VALUES ('t')")
	require.NotContains(t, p.B.Rows("SELECT path FROM t")[0], "added", "the script's path has outlasted it")
}
