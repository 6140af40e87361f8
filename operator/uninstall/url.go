package uninstall

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/admin/teardown"
	"mtm/internal/network/remote"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/conninfo"
)

// connectWait bounds a connection attempt whose connection string sets no limit.
const connectWait = 10 * time.Second

// AtURL is the server of a libpq connection string. Its name leaves out the password.
func AtURL(url string) (Server, error) {
	cfg, err := pgx.ParseConfig(url)
	if err != nil {
		return Server{}, conninfo.Hide(err)
	}
	cfg.RuntimeParams["application_name"] = "mtmctl uninstall"
	cfg.RuntimeParams["search_path"] = "pg_catalog, pg_temp" // no operator of a user's may run in a superuser's session
	cfg.DialFunc = remote.DialSocket
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout = connectWait
	}
	return Server{Name: fmt.Sprintf("%s:%d", cfg.Host, cfg.Port), direct: true, Uninstaller: teardown.Direct(func(ctx context.Context) (*pgx.Conn, error) {
		cfg := cfg.Copy()
		conn, err := pgpool.Shielded(&cfg.Config, func() (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, cfg) })
		if err != nil {
			return nil, fmt.Errorf("%w: %w", admin.ErrNotReachable, err)
		}
		return conn, nil
	})}, nil
}
