package schema

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRepackLogCountsPastOtherNodesEntries(t *testing.T) {
	conn := newNode(t, 1)
	mustExec(t, conn, `SET mtm.gateway = on; CREATE SCHEMA repack; CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY); CREATE TABLE other (id bigserial)`)
	applied(t, conn, `INSERT INTO repack.log_1 VALUES (1000); INSERT INTO other VALUES (1000)`)
	require.Equal(t, []string{"true|false"}, query(t, conn, `SELECT (nextval('repack.log_1_id_seq') > 1000)::text, (nextval('other_id_seq') > 1000)::text`))
}

func TestRepackIsRefusedOnADirectConnection(t *testing.T) {
	conn := newNode(t, 1)
	mustExec(t, conn, `CREATE SCHEMA repack`)
	failsWith(t, conn, "0A000", `CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY)`)
}
