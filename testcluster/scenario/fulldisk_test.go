package scenario

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/testcluster"
)

func TestOneFullDiskHurtsNobodyElse(t *testing.T) {
	t.Parallel()
	small := testpg.NewSmallDisk(t, 400<<20)
	c := testcluster.Start(t, testcluster.Options{NoProxy: true, MtmdSettings: []string{"rejoin_delay=250ms"}})
	n := c.Node(3)
	data := n.Info().PgData
	n.Stop()
	small.Take(t, data)
	n.Start()
	c.WaitOnline()
	other, db, writing := c.Node(1).Connect(), n.Connect(), n.Connect()
	execAll(t, db, "CREATE TABLE log (id bigserial PRIMARY KEY, line text)", "CREATE TABLE old (n int)", "CREATE TABLE older (n int)",
		"INSERT INTO old VALUES (1), (2)", "CREATE FUNCTION add() RETURNS void LANGUAGE sql AS 'INSERT INTO old VALUES (3)'", "CREATE TABLE oldest (n int)",
		"CREATE PROCEDURE purge(t text) LANGUAGE plpgsql AS $$BEGIN DELETE FROM old; EXECUTE format('DROP TABLE %I', t); END$$")
	const insert = "INSERT INTO log (line) VALUES ('x')"
	execAll(t, writing, "BEGIN", insert)

	gid, direct := one[string](t, db, "SELECT mtm.last_gid()"), n.ConnectPg()

	empty := small.Fill(t, 0)
	awaitCheck(t, c, `^MTM CRITICAL.*node 3: the disk of \S+ is full: statements that add rows fail until .* \[disk_space\]`)
	awaitHealth(t, c, http.StatusOK, http.StatusOK, http.StatusServiceUnavailable)
	require.Equal(t, "committed", one[string](t, direct, "SELECT mtm.outcome($1)", gid))
	require.Positive(t, one[int](t, direct, "SELECT (SELECT count(*) FROM mtm.sessions) + (SELECT count(*) FROM mtm.locks)"))
	require.Equal(t, "53100", stateOf(t, writing, "COMMIT"))
	for sql, want := range map[string]string{
		insert: "53100", "UPDATE old SET n = n": "53100", "COPY old FROM STDIN": "53100", "SELECT add()": "53100",
		"WITH moved AS (DELETE FROM old RETURNING n) INSERT INTO old TABLE moved": "53100",
		"SELECT count(*) FROM log": "", "DELETE FROM old WHERE n = 1": "", "WITH one AS (SELECT 1) DELETE FROM old WHERE n = 1": "", "CALL purge('oldest')": "",
		"VACUUM old": "", "TRUNCATE old": "", "DROP TABLE older": "",
	} {
		require.Equal(t, want, stateOf(t, db, sql), sql)
		execSQL(t, other, insert)
	}
	require.NotRegexp(t, "repair|quarantined", statusText(t, c))

	empty()
	awaitCheck(t, c, "^MTM OK")
	execSQL(t, db, insert)
	c.RequireEqual()
}
