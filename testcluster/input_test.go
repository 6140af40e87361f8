package testcluster_test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

func TestWrongPasswordIsRefusedAsPostgresDoes(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Nodes: 1, HBA: []string{"host all alice 127.0.0.1/32 scram-sha-256"}})
	n := c.Node(1)
	execute(t, n, "CREATE ROLE alice LOGIN PASSWORD 'right'")
	url := strings.Replace(n.URL(), "postgres@", "alice:PASSWORD@", 1)
	for password, want := range map[string]string{"wrong": "28P01", "right": ""} {
		conn, err := pgx.Connect(t.Context(), strings.Replace(url, "PASSWORD", password, 1))
		if want == "" {
			require.NoError(t, err)
			require.NoError(t, conn.Close(t.Context()))
		} else {
			require.ErrorContains(t, err, want)
		}
	}
}
