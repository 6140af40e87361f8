package settings

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"mtm/internal/pg/pgpool"
	"mtm/sql/schema"
)

func TestUnreadableSettingsFailClosedAndStallOnlyOnce(t *testing.T) {
	for name, test := range map[string]struct {
		last reading
		want bool
	}{
		"never read":  {reading{}, true},
		"off before":  {reading{Values{Settings: schema.Settings{schema.SettingClusterLocks: "off"}}, 1}, true},
		"no settings": {reading{Values{Settings: schema.Settings{}}, 1}, true},
	} {
		attempts := 0
		c := New(Config{
			Catalog: func() any { return 2 }, Log: slog.New(slog.DiscardHandler),
			Connect: func(context.Context, pgpool.Use) (*pgx.Conn, error) {
				attempts++
				return nil, errors.New("too many connections")
			},
		})
		c.last.Store(&test.last)
		require.Equal(t, test.want, c.ClusterLocks(), name)
		require.Equal(t, test.want, c.ClusterLocks(), name)
		require.Equal(t, 1, attempts, name)
	}
}
