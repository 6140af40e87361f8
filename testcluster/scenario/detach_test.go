package scenario

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func detachLetsWritersPass(t *testing.T, c lockedCluster) {
	owner, reader := c.Node(1).Connect(), c.Node(2).Connect()
	execSQL(t, owner, `CREATE TABLE months (id int) PARTITION BY LIST (id);
		CREATE TABLE month1 PARTITION OF months FOR VALUES IN (1); CREATE TABLE month2 PARTITION OF months FOR VALUES IN (2)`)
	const detach = "ALTER TABLE months DETACH PARTITION month1 CONCURRENTLY"
	sendEach(t, reader, "BEGIN", "SELECT FROM months")
	sendEach(t, owner, "SET lock_timeout = '200ms'")
	require.Equal(t, "55P03", sqlState(sendOnce(t, owner, detach)))
	sendEach(t, owner, "RESET lock_timeout")

	writers := []*pgx.Conn{c.Node(1).Connect(), c.Node(2).Connect(), c.Node(3).Connect()}
	done := sendAside(t, owner, detach)
	awaitRows(t, c.Cluster, c.direct[2], "SELECT 'asked' FROM pg_locks WHERE relation IN ('months'::regclass, 'month1'::regclass) AND NOT granted", "asked")
	for _, writer := range writers { // one that queued behind the statement would wait for the reader
		execSQL(t, writer, "INSERT INTO months VALUES (2)")
	}
	sendEach(t, reader, "COMMIT")
	require.NoError(t, <-done)
	requireOnAll(t, c.Cluster, "false", "SELECT relispartition::text FROM pg_class WHERE relname = 'month1'")
}
