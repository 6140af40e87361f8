package uninstall

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/cmd/internal/admin"
	"mtm/internal/remote"
	"mtm/logrep"
)

// connectWait bounds a connection attempt whose connection string sets no limit.
const connectWait = 10 * time.Second

// Direct is the admin.Uninstaller of a PostgreSQL without mtmd.
type Direct = admin.Direct

// AtURL is the server of a libpq connection string. Its name leaves out the password.
func AtURL(url string) (Server, error) {
	cfg, err := pgx.ParseConfig(url)
	if err != nil {
		return Server{}, logrep.HideConnInfo(err)
	}
	cfg.RuntimeParams["application_name"] = "mtmctl uninstall"
	cfg.DialFunc = remote.DialSocket
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout = connectWait
	}
	return Server{Name: fmt.Sprintf("%s:%d", cfg.Host, cfg.Port), Uninstaller: Direct(func(ctx context.Context) (*pgx.Conn, error) {
		conn, err := pgx.ConnectConfig(ctx, cfg)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", admin.ErrNotReachable, err)
		}
		return conn, nil
	})}, nil
}
