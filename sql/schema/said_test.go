package schema

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/contract/sealed"
)

// unseal reads the content of a row of mtm.said as capture does.
func unseal(t *testing.T, conn *pgx.Conn, content string) string {
	t.Helper()
	key, err := hex.DecodeString(query(t, conn, `SELECT encode(mtm.said_key(), 'hex')`)[0])
	require.NoError(t, err)
	text, ok := sealed.Open(key, []byte(content))
	require.True(t, ok)
	return string(text)
}

func TestSealing(t *testing.T) {
	conn := connectAs(t, newDatabase(t), "postgres")
	mustExec(t, conn, `SELECT pg_create_logical_replication_slot('before_the_key', 'test_decoding', true)`)
	require.NoError(t, Install(testContext(t), conn, threeNodes(1)))
	feed := fmt.Sprint(query(t, conn, `CHECKPOINT;
		SELECT data FROM pg_logical_slot_get_changes('before_the_key', NULL, NULL, 'include-rewrites', 'on')`))
	require.Contains(t, feed, "mtm.version")
	require.NotContains(t, feed, query(t, conn, `SELECT high FROM mtm.said_secret`)[0])
	mustExec(t, conn, `SELECT pg_drop_replication_slot('before_the_key')`)

	for _, size := range []int{0, 54, 55, 62, 63, 100_000} {
		text := "é" + strings.Repeat("x", size)
		twice := query(t, conn, `SELECT mtm.seal('`+text+`') FROM generate_series(1, 2)`)
		require.NotEqual(t, twice[0], twice[1])
		require.Equal(t, text, unseal(t, conn, twice[0]))
	}
	require.Equal(t, []string{"", "mtm.said"}, query(t, conn, `SELECT mtm.say('mtm.ddl', repeat('x', 5000));
		SELECT DISTINCT relation::regclass FROM pg_locks WHERE pid = pg_backend_pid() AND relation >= 16384 AND relation <> 'mtm.said_pkey'::regclass`))
}
