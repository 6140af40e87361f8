package verify_test

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/admin/verify"
	"mtm/internal/mtm"
	"mtm/internal/testutil/testsize"
	"mtm/sql/schema"
)

// rightsSQL has a domain whose check fails for a superuser, and an index function that can be made to lie.
const rightsSQL = `CREATE FUNCTION ordinary(text) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
		ASSERT NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user) OR current_setting('application_name') <> 'mtmctl verify';
		RETURN true; END $$;
	CREATE DOMAIN tag AS text CHECK (ordinary(VALUE));
	CREATE FUNCTION key(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';`

const (
	taggedSQL = `CREATE TABLE t (id int, tags tag[]); INSERT INTO t VALUES (1, '{a}'); CREATE INDEX i ON t (key(id)) WHERE tags <> '{old}';`
	lieSQL    = `CREATE OR REPLACE FUNCTION key(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN -$1; END'`
)

// Each case must find the index broken once key lies. So the index is really read, and by no superuser.
func TestPrintedDefinitionsAreParsedByTheirRole(t *testing.T) {
	testsize.Long(t)
	shared := newWorld(t)
	shared.on("a", "CREATE ROLE app; CREATE ROLE other")
	for i, db := range shared.dbs {
		nodes := []schema.Node{{ID: 1}, {ID: 2}, {ID: 3}}
		require.NoError(t, schema.Install(t.Context(), db, schema.Params{NodeID: mtm.NodeID(i + 1), Nodes: nodes}))
	}
	shared.on("abc", "SET default_transaction_read_only = off")
	for name, c := range map[string]struct{ app, superuser, want string }{
		"plain":               {app: taggedSQL},
		"forced row security": {app: taggedSQL + "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"},
		"revoked privileges":  {app: taggedSQL + "REVOKE ALL ON t FROM app"},
		"a superuser's table": {superuser: taggedSQL},
		"a closed schema":     {superuser: taggedSQL + "CREATE SCHEMA closed; ALTER TABLE t SET SCHEMA closed", want: "index closed.i: abc"},
		"a function needs a path": {app: taggedSQL + `CREATE FUNCTION one() RETURNS int IMMUTABLE RETURN 1;
			CREATE FUNCTION pathless() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN -- from 17 on, an index is built without the path
				IF current_setting('server_version_num')::int >= 170000 THEN RETURN public.one(); END IF; RETURN one(); END $$;
			CREATE INDEX ON t ((id + pathless()))`},
		"a whole row": {app: `CREATE TABLE t (id int); INSERT INTO t VALUES (1);
			CREATE FUNCTION of_row(t) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.key($1.id); END'; CREATE INDEX i ON t (of_row(t))`},
		"a partition": {app: `CREATE TABLE t (id int, tags tag[]) PARTITION BY RANGE (key(id), tags);
			CREATE TABLE i PARTITION OF t FOR VALUES FROM (0, '{a}') TO (9, '{z}'); INSERT INTO t VALUES (1, '{b}');
			ALTER TABLE i ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`, want: "partition public.i: abc"},
	} {
		t.Run(name, func(t *testing.T) {
			w := shared.emptied(t)
			w.on("abc", "SET ROLE app;"+rightsSQL+c.app+"; RESET ROLE;"+c.superuser)
			lines, _ := w.findings()
			require.Empty(t, lines)
			w.on("abc", lieSQL)
			lines, _ = w.findings()
			require.Equal(t, []string{cmp.Or(c.want, "index public.i: abc")}, lines)
		})
	}
	for _, owner := range []string{"NONE", "app"} {
		t.Run("an overload is not called for role "+owner, func(t *testing.T) {
			w := shared.emptied(t)
			w.on("abc", `CREATE FUNCTION any_key(anyelement) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
				SET ROLE `+owner+`; CREATE TABLE t AS SELECT 1 AS id; CREATE INDEX i ON t (any_key(id));
				SET ROLE other; CREATE FUNCTION any_key(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RAISE 'the overload ran'; END $$; RESET ROLE`)
			lines, _ := w.findings()
			require.Len(t, lines, 1)
			require.Regexp(t, `^not checked public.i: .* would call function public.any_key\(integer\)`, lines[0])
		})
	}
}

func TestASuperuserRunsNoRolesCodeOnAServerWithoutMtm(t *testing.T) {
	testsize.Long(t)
	w := newWorld(t).emptied(t)
	w.on("a", "CREATE ROLE app")
	w.on("abc", "SET ROLE app;"+rightsSQL+`CREATE TYPE color AS ENUM ('red', 'blue');
		CREATE FUNCTION name_of(color) RETURNS text IMMUTABLE RETURN public.ordinary('cast')::text; CREATE CAST (color AS text) WITH FUNCTION name_of;
		CREATE TABLE t (c color PRIMARY KEY, b bool); INSERT INTO t VALUES ('red', true);
		CREATE INDEX i ON t ((b = ordinary('index'))); CREATE STATISTICS s ON (b <> ordinary('statistics')) FROM t`)
	w.on("c", "UPDATE t SET b = false")
	require.Equal(t, []string{"public.t (c) = (red): (red,t) / (red,t) / (red,f)"}, w.found(verify.Options{}))
	lines, _ := w.findings()
	require.Len(t, lines, 1)
	require.Regexp(t, "^not checked public.i: .* has no schema mtm", lines[0])
}

// emptied is the world with a new schema public, in which all may create.
func (w *world) emptied(t *testing.T) *world {
	w = &world{t: t, sources: w.sources, dbs: w.dbs}
	w.on("abc", "DROP SCHEMA IF EXISTS public, closed CASCADE; CREATE SCHEMA public; GRANT ALL ON SCHEMA public TO public")
	return w
}
