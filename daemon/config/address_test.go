package config

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheMainDatabaseIsTheUsersUnlessItIsNamed(t *testing.T) {
	t.Setenv("PGDATABASE", "")
	for postgres, want := range map[string]string{"user=ann dbname=shop": "postgres://db1:5433/shop", "user=ann": "postgres://db1:5433/ann"} {
		require.Equal(t, want, Config{NodeID: 1, Listen: "db1:5433", Postgres: postgres}.clientAddress())
	}
}
