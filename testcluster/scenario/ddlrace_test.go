package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// oneCreatorWins: every node runs the same DDL in an open transaction, and one commits. PostgreSQL chooses names that avoid those of open
// transactions, so the replay meets other names than the origin did.
//
// The peers replay a superuser's DDL in their own session, and an ordinary role's in that role's runner.
func oneCreatorWins(t *testing.T, c *testcluster.Cluster) {
	admin := c.Node(1).Connect()
	execSQL(t, admin, `CREATE ROLE racer LOGIN; GRANT CREATE ON DATABASE `+one[string](t, admin, "SELECT quote_ident(current_database())")+` TO racer`)
	for _, role := range []string{admin.Config().User, "racer"} {
		raceToCreate(t, func(node int) *pgx.Conn {
			db, err := logIn(t, c.Node(node), role, "")
			require.NoError(t, err)
			return db
		})
		execSQL(t, admin, "DROP SCHEMA race, race_2 CASCADE")
	}
}

func raceToCreate(t *testing.T, connect func(node int) *pgx.Conn) {
	execSQL(t, connect(1), `CREATE SCHEMA race; CREATE TABLE race.old (a int);
		CREATE TABLE race.parted (a int) PARTITION BY LIST (a); CREATE TABLE race.part PARTITION OF race.parted DEFAULT`)
	// The sessions would wait for each other's names, but those of so long a statement are not locked.
	unlocked := strings.NewReplacer("CREATE ", "CREATE /*"+strings.Repeat(" ", 256<<10)+"*/ ")
	long := strings.Repeat("n", 60)
	for _, ddl := range []string{
		"CREATE TABLE race.item (id serial PRIMARY KEY, n bigserial UNIQUE)",
		"CREATE TABLE race.ident (id int GENERATED ALWAYS AS IDENTITY)",
		"CREATE TABLE IF NOT EXISTS race." + long + " (id serial)",
		"DO $$ BEGIN CREATE INDEX ON race.old (a); CREATE INDEX ON race.old (a); END $$",
		"DO $$ BEGIN CREATE INDEX ON race.parted (a); END $$",
		"CREATE SCHEMA race_2 CREATE TABLE t (id serial)",
		"CREATE TYPE race.mood AS ENUM ('ok')",
		"CREATE FUNCTION race.f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
	} {
		var sessions []*pgx.Conn
		for id := 1; id <= 3; id++ {
			db := connect(id)
			execSQL(t, db, "BEGIN; "+unlocked.Replace(ddl))
			sessions = append(sessions, db)
		}
		var states []string
		for _, db := range sessions {
			states = append(states, stateOf(t, db, "COMMIT"))
		}
		if strings.HasPrefix(ddl, "DO ") { // it has no head start, so a later one that has become long work may win
			slices.Sort(states)
		}
		require.Equal(t, []string{"", "40001", "40001"}, states, ddl)
	}

	// The origin avoids a name that is free again when the others replay.
	undone := connect(1)
	execSQL(t, undone, "BEGIN; CREATE TABLE race.a_b (c serial CONSTRAINT a_pkey PRIMARY KEY)")
	db := connect(1)
	execSQL(t, db, "BEGIN; CREATE TABLE race.a (b_c serial PRIMARY KEY); INSERT INTO race.a DEFAULT VALUES")
	execSQL(t, undone, "ROLLBACK")
	execSQL(t, db, "COMMIT")
	const names = `SELECT concat_ws(' ', pg_get_serial_sequence('race.a', 'b_c'), conname, conindid::regclass) FROM pg_constraint
		WHERE conrelid = 'race.a'::regclass AND contype = 'p'`
	for id := 2; id <= 3; id++ {
		require.Equal(t, one[string](t, db, names), one[string](t, connect(id), names), fmt.Sprint("node ", id))
	}
}
