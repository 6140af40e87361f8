package globals

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/internal/testutil/testsize"
)

var server = &testpg.Server{}

func TestMain(m *testing.M) { testpg.Main(m, nil, server) }

// In a change, each @ is one of the roles.
var (
	roles   = []string{`a`, `"B ""b"`, `"Ärzte"`, `d`}
	changes = []string{
		"CREATE ROLE @", "CREATE ROLE @ LOGIN NOINHERIT PASSWORD 'x' VALID UNTIL '2100-01-01'", "ALTER ROLE @ PASSWORD NULL CONNECTION LIMIT 3", "DROP ROLE @",
		"GRANT @ TO @", "GRANT @ TO @ WITH ADMIN OPTION", "GRANT @ TO @ WITH INHERIT false", "REVOKE ADMIN OPTION FOR @ FROM @", "REVOKE @ FROM @ CASCADE",
		"SET LOCAL ROLE @; GRANT @ TO @", "GRANT pg_monitor TO @", "COMMENT ON ROLE @ IS 'it''s'", "COMMENT ON ROLE @ IS NULL",
		`ALTER ROLE @ SET search_path = "$user", @`, "ALTER ROLE @ SET app." + strings.Repeat("x", 63) + " = 'a=b'", "ALTER ROLE @ IN DATABASE postgres SET work_mem = 999", "ALTER ROLE @ RESET ALL",
		"ALTER ROLE ALL SET work_mem = 888", "ALTER DATABASE postgres SET search_path = ''", "ALTER DATABASE postgres CONNECTION LIMIT 77",
		"COMMENT ON DATABASE postgres IS NULL", "GRANT ALL ON DATABASE postgres TO @ WITH GRANT OPTION", "GRANT CREATE ON DATABASE postgres TO @",
		"SET LOCAL ROLE @; GRANT CREATE ON DATABASE postgres TO @", "REVOKE ALL ON DATABASE postgres FROM PUBLIC, @ CASCADE",
		"GRANT SET ON PARAMETER log_statement TO @ WITH GRANT OPTION", "SET LOCAL ROLE @; GRANT SET ON PARAMETER log_statement TO PUBLIC",
		"GRANT CREATE ON TABLESPACE pg_default TO @",
	}
)

func connect(t *testing.T) *pgx.Conn {
	conn, err := pgx.Connect(t.Context(), server.DSN("postgres"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	return conn
}

func exec(t *testing.T, conn *pgx.Conn, sql string) {
	t.Helper()
	require.NoError(t, conn.PgConn().Exec(t.Context(), sql).Close(), sql)
}

// shuffle runs random changes, and undoes those that PostgreSQL refuses.
func shuffle(t *testing.T, conn *pgx.Conn, random *rand.Rand, changes []string) {
	for range 60 {
		sql := changes[random.IntN(len(changes))]
		for strings.Contains(sql, "@") {
			sql = strings.Replace(sql, "@", roles[random.IntN(len(roles))], 1)
		}
		if exec(t, conn, "SAVEPOINT one"); conn.PgConn().Exec(t.Context(), sql+"; RESET ROLE").Close() != nil {
			exec(t, conn, "ROLLBACK TO one")
		}
	}
}

func merged(t *testing.T, conn *pgx.Conn) []Fact {
	facts, err := ReadMerged(t.Context(), conn)
	require.NoError(t, err)
	for i := range facts {
		facts[i].Age = 0
	}
	return slices.DeleteFunc(facts, func(f Fact) bool { return f.Kind == "fixed" })
}

func TestStatementsLeadFromAnyFactsToAnyOthers(t *testing.T) {
	conn := connect(t)
	for seed := range uint64(testsize.Of(15, 200)) {
		random := rand.New(rand.NewPCG(seed, 1))
		exec(t, conn, "BEGIN")
		shuffle(t, conn, random, changes)
		want := merged(t, conn)
		exec(t, conn, "ROLLBACK; BEGIN")
		shuffle(t, conn, random, changes)
		var sql []string
		for range 3 {
			have, err := Read(t.Context(), conn)
			require.NoError(t, err)
			sql, err = Statements(t.Context(), conn, slices.DeleteFunc(have, func(f Fact) bool { return f.Kind == "fixed" }), want)
			require.NoError(t, err)
			exec(t, conn, strings.Join(sql, "; "))
		}
		require.Empty(t, sql, "seed %d: two passes must be enough", seed)
		require.Equal(t, want, merged(t, conn), "seed %d", seed)
		exec(t, conn, "ROLLBACK")
	}
}

// delegations are the changes that make chains of grantors likely.
var delegations = []string{
	"GRANT a TO @ WITH ADMIN OPTION", "SET LOCAL ROLE @; GRANT a TO @ WITH ADMIN OPTION", "SET LOCAL ROLE @; GRANT a TO @ WITH INHERIT false", "REVOKE a FROM @",
	"GRANT CREATE ON DATABASE postgres TO @ WITH GRANT OPTION", "SET LOCAL ROLE @; GRANT CREATE ON DATABASE postgres TO @ WITH GRANT OPTION",
	"GRANT SET ON PARAMETER app.x TO @ WITH GRANT OPTION", "SET LOCAL ROLE @; GRANT SET ON PARAMETER app.x TO @, PUBLIC",
}

func granted(t *testing.T, conn *pgx.Conn) []Fact {
	facts, err := ReadGranted(t.Context(), conn)
	require.NoError(t, err)
	for i := range facts {
		facts[i].Age = 0
	}
	return facts
}

func run(t *testing.T, conn *pgx.Conn, sql []string, err error) {
	t.Helper()
	require.NoError(t, err)
	exec(t, conn, strings.Join(sql, "; "))
}

func TestGrantorsAreRestored(t *testing.T) {
	conn := connect(t)
	const begin = `BEGIN; CREATE ROLE a; CREATE ROLE "B ""b"; CREATE ROLE "Ärzte"; CREATE ROLE d;`
	named := 0
	for seed := range uint64(testsize.Of(10, 200)) {
		exec(t, conn, begin)
		shuffle(t, conn, rand.New(rand.NewPCG(seed, 2)), delegations[:3+seed%2*5])
		exec(t, conn, "ALTER ROLE d SUPERUSER")
		whole, want := merged(t, conn), granted(t, conn)
		exec(t, conn, "ROLLBACK; "+begin)
		sql, err := Statements(t.Context(), conn, merged(t, conn), whole)
		run(t, conn, sql, err)
		sql, err = GrantorStatements(t.Context(), conn, want)
		run(t, conn, sql, err)
		named += len(sql)
		require.ElementsMatch(t, want, granted(t, conn), "seed %d", seed)
		require.Equal(t, whole, merged(t, conn), "seed %d", seed)
		exec(t, conn, "ROLLBACK")
	}
	require.NotZero(t, named)
}

func TestGrantorStatementsGiveNothing(t *testing.T) {
	conn := connect(t)
	exec(t, conn, `BEGIN; CREATE ROLE a; CREATE ROLE d; GRANT CREATE ON DATABASE postgres TO a WITH GRANT OPTION;
		SET LOCAL ROLE a; GRANT CREATE ON DATABASE postgres TO d; RESET ROLE`)
	want := granted(t, conn)
	for _, change := range []string{"REVOKE CREATE ON DATABASE postgres FROM a CASCADE", "GRANT CREATE ON DATABASE postgres TO a, d"} {
		exec(t, conn, change)
		sql, err := GrantorStatements(t.Context(), conn, want)
		require.NoError(t, err)
		require.Empty(t, sql, change)
	}
}

// Each setting that takes a text is tried, so that a new list of PostgreSQL's is too.
func TestEveryListStaysAList(t *testing.T) {
	conn := connect(t)
	rows, _ := conn.Query(t.Context(), "SELECT name FROM pg_settings WHERE vartype = 'string' AND context IN ('user', 'superuser')")
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	exec(t, conn, "BEGIN; CREATE ROLE a; SAVEPOINT empty")
	for _, name := range names {
		if exec(t, conn, "SAVEPOINT one"); conn.PgConn().Exec(t.Context(), "ALTER ROLE a SET "+name+" = pgoutput, 'B c'").Close() != nil {
			exec(t, conn, "ROLLBACK TO one")
		}
	}
	exec(t, conn, "ALTER ROLE a SET app.list = 'x, y'; ALTER ROLE a SET DateStyle = iso, dmy; ALTER ROLE a SET application_name = 'x, y'")
	stored := func() (all []string) {
		require.NoError(t, conn.QueryRow(t.Context(), "SELECT rolconfig FROM pg_roles WHERE rolname = 'a'").Scan(&all))
		return all
	}
	before, want := stored(), merged(t, conn)
	require.Contains(t, before, `search_path=pgoutput, "B c"`)
	exec(t, conn, "ROLLBACK TO empty")
	sql, err := Statements(t.Context(), conn, merged(t, conn), want)
	run(t, conn, sql, err)
	require.ElementsMatch(t, before, stored())
}

func TestAListIsQuotedAndFoldedAsPostgreSQLReadsIt(t *testing.T) {
	conn := connect(t)
	exec(t, conn, `BEGIN; SELECT set_config('search_path', 'ÄRZTE;--, "B""c"', true); ALTER ROLE ALL SET search_path FROM CURRENT`)
	require.Contains(t, merged(t, conn), Fact{Kind: Setting, Name: "search_path", Value: `'Ärzte;--', 'B"c'`})
}

func TestAnyRoleReadsTheFactsWithoutPasswords(t *testing.T) {
	conn := connect(t)
	exec(t, conn, "BEGIN; CREATE ROLE plain PASSWORD 'x'; SET LOCAL ROLE plain")
	facts, err := read(t.Context(), conn, PublicFactsSQL)
	require.NoError(t, err)
	at := slices.IndexFunc(facts, func(f Fact) bool { return f.Kind == Role && f.Role == "plain" })
	require.Equal(t, "NOSUPERUSER INHERIT NOCREATEROLE NOCREATEDB NOLOGIN NOREPLICATION NOBYPASSRLS CONNECTION LIMIT -1", facts[at].Value)
}
