package scenario

import (
	"bytes"
	"encoding/hex"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// clearPassword begins each password of the test.
const clearPassword = "zzqx-plum"

var passwordStatements = []string{
	"CREATE ROLE a LOGIN PASSWORD 'zzqx-plum'",
	"CREATE USER admin ENCRYPTED PASSWORD $$zzqx-plum$$",
	`CREATE GROUP b PASSWORD E'zzqx-plum\''`,
	"CREATE TABLE t (id serial); ALTER USER b WITH ENCRYPTED PASSWORD U&'zzqx-plum'; CREATE TEMP TABLE scratch (); DROP SCHEMA IF EXISTS absent",
	"DO $$ BEGIN CREATE ROLE c PASSWORD 'zzqx-plum'; CREATE SCHEMA c; CREATE TABLE c.t (id serial); END $$",
	"DO $$ BEGIN EXECUTE 'CREATE SCHEMA s; CREATE ROLE d PASSWORD ''zzqx-plum;''; CREATE SCHEMA AUTHORIZATION d; DROP SCHEMA s'; END $$",
	"CREATE FUNCTION enrol(n text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('CREATE ROLE %I PASSWORD %L', n, 'zz' || 'qx-plum'); END $$",
	"SELECT enrol('e')",
	"SET ROLE a", "ALTER ROLE a PASSWORD 'zzqx-plum2'", "RESET ROLE",
}

// TestPasswordsReachNoFile also runs pgaudit, where that is installed.
func TestPasswordsReachNoFile(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 2, NoProxy: true, HBA: []string{"host all a all scram-sha-256"}})
	audited := c.Node(1).Psql("SELECT count(*) FROM pg_available_extensions WHERE name = 'pgaudit'") == "1"
	if audited {
		for _, n := range c.Nodes() {
			execSQL(t, n.ConnectPg(), "ALTER SYSTEM SET shared_preload_libraries = pgaudit")
			n.Stop()
			n.Start()
		}
		whole(t, c)
	}
	db := c.Node(1).Connect()
	execAll(t, db, "SET pgaudit.log = 'read, role, write'", "SET pgaudit.log_parameter = on")
	execAll(t, db, passwordStatements...)
	require.NoError(t, db.PgConn().ExecParams(t.Context(), "CREATE ROLE f PASSWORD 'zzqx-plum'", nil, nil, nil, nil).Read().Err)
	require.Equal(t, "42710", stateOf(t, db, "CREATE ROLE f PASSWORD 'zzqx-plum'"))
	require.Equal(t, "42710", stateOf(t, db, "SELECT enrol('e')"))

	const verifiers = "SELECT concat(count(*), string_agg(rolpassword, ' ' ORDER BY rolname)) FROM pg_authid WHERE rolname ~ '^([a-f]|admin)$' AND rolpassword IS NOT NULL"
	require.Regexp(t, "^7SCRAM", one[string](t, db, verifiers))
	requireOnAll(t, c, one[string](t, db, verifiers), verifiers)
	_, err := logIn(t, c.Node(2), "a", "zzqx-plum2")
	require.NoError(t, err)
	require.Empty(t, filesWith(t, c.Dev().Dir(), clearPassword, hex.EncodeToString([]byte(clearPassword))))
	if audited {
		require.NotEmpty(t, filesWith(t, c.Dev().Dir(), "<REDACTED>"))
		require.Empty(t, filesWith(t, c.Dev().Dir(), ",WRITE,"), "the client has written no row")
	}

	execAll(t, db, "CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w", "CREATE USER MAPPING FOR a SERVER s OPTIONS (password 'of a mapping')",
		"SET session_replication_role = replica", "CREATE USER MAPPING FOR b SERVER s OPTIONS (password 'another')")
	requireOnAll(t, c, "2", "SELECT count(*)::text FROM pg_user_mapping")
	for _, file := range filesWith(t, c.Dev().Dir(), "of a mapping") { // each server stores that one
		require.NotEqual(t, ".log", filepath.Ext(file), file)
	}
}

// filesWith lists the files below dir that contain one of the texts.
func filesWith(t *testing.T, dir string, texts ...string) (found []string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var content []byte
		if err == nil && entry.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		for _, text := range texts {
			if bytes.Contains(content, []byte(text)) {
				found = append(found, path)
			}
		}
		if os.IsNotExist(err) { // the servers are running
			return nil
		}
		return err
	}))
	return found
}
