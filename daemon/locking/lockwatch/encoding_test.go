package lockwatch

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/proto/mtmpb"
)

func TestQueriesInOtherEncodingsAreListed(t *testing.T) {
	server := testpg.New(t)
	sessions := map[string]*pgx.Conn{}
	for _, encoding := range []string{"UTF8", "LATIN1", "EUC_JP"} {
		require.NoError(t, server.Exec("postgres", `CREATE DATABASE "`+encoding+`" TEMPLATE template0 LOCALE 'C' ENCODING '`+encoding+`'`))
		conf, err := pgx.ParseConfig(server.DSN(encoding))
		require.NoError(t, err)
		conf.RuntimeParams["client_encoding"] = "UTF8"
		conn, err := pgx.ConnectConfig(t.Context(), conf)
		require.NoError(t, err)
		defer func() { _ = conn.Close(t.Context()) }()
		sessions[encoding] = conn
	}
	w := New(Config{Several: func() bool { return true }})
	for _, encoding := range []string{"UTF8", "EUC_JP"} {
		_, err := sessions["LATIN1"].Exec(t.Context(), "SELECT 'café'")
		require.NoError(t, err)
		n := &mtmpb.NodeLocks{}
		require.NoError(t, w.readPostgres(t.Context(), sessions[encoding], n, false), encoding)
		var queries []string
		for _, s := range n.Sessions {
			queries = append(queries, s.Query)
		}
		require.Contains(t, queries, "SELECT 'caf?'", encoding)
	}
}
