package initcopy

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestOnlyThePasswordIsRemoved(t *testing.T) {
	for dsn, want := range map[string]string{
		`password=a&b host=h`:                              ` host=h`,
		`password = 'a b=\'c' host=h`:                      ` host=h`,
		`password=a\ b'c host=h password=d`:                ` host=h `,
		`host=h password=a\`:                               `host=h `,
		`dbname='x password=y' password=z`:                 `dbname='x password=y' `,
		`dbname=password=y password=p://u:v@w`:             `dbname=password=y `,
		`postgres://u:a&b?c#d:e@h1:1,h2:2/db`:              `postgres://u@h1:1,h2:2/db`,
		`postgresql://u@h/db?password=a%26b&sslmode=allow`: `postgresql://u@h/db?sslmode=allow`,
		`postgres:///db?host=h&pass%77ord=a'b`:             `postgres:///db?host=h`,
		`postgres://h/password=x?password=y`:               `postgres://h/password=x`,
	} {
		_, err := pgconn.ParseConfig(dsn)
		require.NoError(t, err, dsn)
		require.Equal(t, want, withoutPassword(dsn), dsn)
	}
}
