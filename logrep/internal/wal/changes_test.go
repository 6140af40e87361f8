package wal_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/mtm"
)

func TestACommitNamesTheObjectsThatItHasChanged(t *testing.T) {
	l := newLab(t)
	conn := l.session()
	l.run(conn, `CREATE TABLE bystander (); CREATE FUNCTION f(int) RETURNS int LANGUAGE sql AS 'SELECT 1'; CREATE DOMAIN d AS int;
		CREATE OPERATOR !! (FUNCTION = f, RIGHTARG = int); CREATE SEQUENCE s; CREATE SCHEMA elsewhere;
		CREATE FUNCTION on_ddl() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
		CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'`)
	l.read(0)
	var changes []mtm.CatalogChange
	l.reader.WatchCatalogs(func(found []mtm.CatalogChange) { changes = append(changes, found...) })
	database := l.number(conn, "SELECT oid FROM pg_database WHERE datname = current_database()")
	bystander := l.number(conn, "SELECT 'bystander'::regclass::oid")
	for _, c := range []struct{ sql, object string }{
		{"ALTER TABLE t ALTER v SET DEFAULT nextval('s')", "'t'::regclass"},
		{"CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fired()", "'t'::regclass"},
		{"CREATE RULE r AS ON DELETE TO t DO NOTIFY x", "'t'::regclass"},
		{"ALTER TABLE t ADD CONSTRAINT u UNIQUE (v)", "'t'::regclass"},
		{"ALTER TABLE t ADD CONSTRAINT k FOREIGN KEY (v) REFERENCES t (v)", "'t'::regclass"},
		{"ALTER TABLE t DROP CONSTRAINT k", "'t'::regclass"},
		{"ALTER TABLE t DROP CONSTRAINT u", "'t'::regclass"},
		{"ALTER SEQUENCE s CACHE 5", "'s'::regclass"},
		{"CREATE OR REPLACE FUNCTION f(int) RETURNS int LANGUAGE sql AS 'SELECT 2'", "'f'::regproc"},
		{"SAVEPOINT p; ALTER DOMAIN d SET DEFAULT f(1); RELEASE p", "'d'::regtype"},
		{"ALTER DOMAIN d ADD CHECK (f(VALUE) > 0)", "'d'::regtype"},
		{"CREATE EVENT TRIGGER e ON sql_drop EXECUTE FUNCTION on_ddl()", "(SELECT oid FROM pg_event_trigger WHERE evtname = 'e')"},
		{"ALTER OPERATOR !! (NONE, int) SET SCHEMA elsewhere", "(SELECT oid FROM pg_operator WHERE oprcode = 'f'::regproc)"},
	} {
		for _, end := range [][]string{{"ROLLBACK"}, {"PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"}} {
			changes = nil
			xid := l.begin(conn, c.sql)
			for _, sql := range end {
				l.read(0)
				require.Empty(t, changes, "%s is not committed", c.sql)
				l.run(conn, sql)
			}
			if l.read(0); end[0] == "ROLLBACK" {
				require.Empty(t, changes, c.sql)
				continue
			}
			require.Contains(t, changes, mtm.CatalogChange{Database: database, XID: xid, OID: l.number(conn, "SELECT "+c.object+"::oid")}, c.sql)
			require.NotContains(t, changes, mtm.CatalogChange{Database: database, XID: xid, OID: bystander}, c.sql)
		}
	}
	table := l.number(conn, "SELECT 't'::regclass::oid")
	for _, sql := range []string{"CREATE UNIQUE INDEX CONCURRENTLY i ON t (v)", "DROP INDEX CONCURRENTLY i"} {
		changes = nil
		l.run(conn, sql)
		l.read(0)
		require.True(t, slices.ContainsFunc(changes, func(c mtm.CatalogChange) bool { return c.OID == table }), sql)
	}
	xid := l.begin(conn, "DROP TABLE bystander")
	l.run(conn, "COMMIT")
	l.read(0)
	require.Contains(t, changes, mtm.CatalogChange{Database: database, XID: xid, OID: bystander}, "a commit in one phase")
}
