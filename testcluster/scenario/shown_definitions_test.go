package scenario

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// definitionQueries each give the start, increment, minimum and maximum of the sequence of shown.ident.
var definitionQueries = []string{
	"SELECT " + identityParameters + " FROM information_schema.columns WHERE table_name = 'ident' AND column_name = 'id'",
	"SELECT " + identityParameters + " FROM information_schema.columns WHERE table_schema <> 'mtm' AND table_name = 'ident' AND is_identity = 'YES'",
	"SELECT max(" + identityParameters + ") FROM information_schema.columns c WHERE table_name = 'ident' GROUP BY c.table_name",
	"SELECT " + identityParameters + " FROM columns WHERE table_name = 'ident' AND column_name = 'id'",
	"SELECT " + standardParameters + " FROM pg_sequence_parameters('shown.ident_id_seq'::regclass)",
	"SELECT " + standardParameters + " FROM (SELECT (pg_catalog.pg_sequence_parameters('shown.ident_id_seq'::regclass)).*) p",
	"SELECT " + standardParameters + " FROM information_schema.sequences WHERE sequence_name = 'plain'",
	"SELECT " + standardParameters + " FROM sequences WHERE sequence_name = 'plain'",
	"SELECT concat_ws(' ', start_value, increment_by, min_value, max_value) FROM pg_sequences WHERE sequencename = 'ident_id_seq' GROUP BY 1",
	"SELECT " + catalogParameters + " FROM pg_sequence WHERE seqrelid = 'shown.ident_id_seq'::regclass GROUP BY seqrelid",
	"SELECT " + catalogParameters + " FROM (pg_class c JOIN pg_sequence s ON seqrelid = c.oid) WHERE relname = 'plain' GROUP BY c.oid, s.seqrelid HAVING relkind = 'S'",
	"SELECT p FROM (SELECT s.seqrelid, " + catalogParameters + " p, to_json(s), s.tableoid FROM pg_sequence s GROUP BY 1) x WHERE seqrelid = 'shown.plain'::regclass",
	"SELECT p FROM (SELECT seqrelid AS id, " + catalogParameters + " p FROM pg_sequence GROUP BY id ORDER BY id) x WHERE id = 'shown.plain'::regclass",
}

const (
	identityParameters = "concat_ws(' ', identity_start, identity_increment, identity_minimum, identity_maximum)"
	standardParameters = "concat_ws(' ', start_value, increment, minimum_value, maximum_value)"
	catalogParameters  = "concat_ws(' ', seqstart, seqincrement, seqmin, seqmax)"
)

// showsDefinitions reads the definitions of sequences in every way, as an ordinary role.
func showsDefinitions(t *testing.T, c *testcluster.Cluster) {
	const options, want = "START 100 INCREMENT 3 MINVALUE 7 MAXVALUE 900000", "100 3 7 900000"
	execAll(t, c.Node(1).Connect(), "CREATE ROLE modeller LOGIN", "CREATE SCHEMA shown AUTHORIZATION modeller", "CREATE SEQUENCE shown.secret")
	connect := func(n *testcluster.Node) *pgx.Conn {
		return connectAs(t, n, "modeller", map[string]string{"search_path": "shown, information_schema"}, nil)
	}
	execAll(t, connect(c.Node(1)), "CREATE TABLE seen (p text)", "SET mtm.sequence_mode = block", "CREATE SEQUENCE plain "+options,
		"RESET mtm.sequence_mode", "CREATE TABLE ident (id int GENERATED ALWAYS AS IDENTITY ("+options+"), other serial)")
	for _, n := range c.Nodes() {
		db := connect(n)
		for _, query := range definitionQueries {
			require.Equal(t, want, one[string](t, db, query), query)
			require.Equal(t, want, one[string](t, db, "INSERT INTO seen "+query+" RETURNING p"), query)
			sendEach(t, db, "PREPARE p AS "+query, "BEGIN", "DECLARE c CURSOR FOR "+query)
			require.Equal(t, want, one[string](t, db, "FETCH c", pgx.QueryExecModeSimpleProtocol), query)
			require.Equal(t, want, one[string](t, db, "EXECUTE p", pgx.QueryExecModeSimpleProtocol), query)
			sendEach(t, db, "COMMIT", "DEALLOCATE p")
			var copied strings.Builder
			_, err := db.PgConn().CopyTo(t.Context(), &copied, "COPY ("+query+") TO STDOUT")
			require.NoError(t, err, query)
			require.Equal(t, want+"\n", copied.String(), query)
		}
		require.Equal(t, "42501", stateOf(t, db, "SELECT pg_sequence_parameters('shown.secret'::regclass)"))
		require.Regexp(t, `integer\|100\|7\|900000\|3\|`, n.Psql(`\d shown.ident_id_seq`))
		dump, err := exec.CommandContext(t.Context(), testcluster.Program(n.Info().PgBin, "pg_dump"), "-s", "-n", "shown", "-d", n.URL()).CombinedOutput()
		require.NoError(t, err, "%s", dump)
		require.Equal(t, 2, strings.Count(strings.Join(strings.Fields(string(dump)), " "), "START WITH 100 INCREMENT BY 3 MINVALUE 7 MAXVALUE 900000"))
	}
	own := c.Node(2).ConnectPg()
	require.NotEqual(t, want, one[string](t, own, definitionQueries[0]), "there is nothing to mask")
	masksKeepColumns(t, connect(c.Node(2)), own)

	// The user's relations come first on the search_path: one that another node has just made, and one of the open transaction.
	db := connect(c.Node(2))
	execSQL(t, connect(c.Node(1)), "CREATE TABLE sequences AS SELECT 5 AS increment")
	require.Equal(t, 5, one[int](t, db, "SELECT increment FROM sequences"))
	sendEach(t, db, "BEGIN; CREATE TABLE columns (identity_start int); SELECT identity_start FROM columns; ROLLBACK",
		"CREATE TEMP TABLE columns (identity_start int); SELECT identity_start FROM columns")
}

// masksKeepColumns compares the names and types of the masked relations' columns with PostgreSQL's own.
func masksKeepColumns(t *testing.T, gateway, direct *pgx.Conn) {
	for _, relation := range []string{
		"pg_sequence", "pg_sequences", "information_schema.sequences", "information_schema.columns", "pg_sequence_parameters(0)",
	} {
		describe := func(db *pgx.Conn) (columns []string) {
			d, err := db.PgConn().Prepare(t.Context(), "", "SELECT * FROM "+relation, nil)
			require.NoError(t, err)
			for _, f := range d.Fields {
				columns = append(columns, one[string](t, db, "SELECT $1::text || ' ' || $2::oid::regtype", f.Name, f.DataTypeOID))
			}
			return columns
		}
		require.Equal(t, describe(direct), describe(gateway), relation)
	}
	const typeOf = "SELECT DISTINCT pg_typeof(identity_start) || ' ' || pg_collation_for(identity_start) FROM information_schema.columns"
	require.Equal(t, `character_data "C"`, one[string](t, gateway, typeOf))
}
