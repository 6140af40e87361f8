package logrep

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestWhoWaitsForPostgreSQLIsWoken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{}.WithDefaults()
		began := time.Now()
		cfg.Revival.Tell() // nobody waits
		time.AfterFunc(time.Second, cfg.Revival.Tell)
		require.NoError(t, cfg.Backoff(t.Context(), 9))
		require.Equal(t, time.Second, time.Since(began))
		require.NoError(t, cfg.Backoff(t.Context(), 9), "it is away again")
		require.Equal(t, 3*time.Second, time.Since(began))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, cfg.Backoff(ctx, 9), context.Canceled)
	})
}

func TestAnAbsentPostgreSQLDoesNotFillTheLog(t *testing.T) {
	_, refused := pgconn.Connect(t.Context(), "host=/nowhere")
	require.Error(t, refused)
	require.Equal(t, slog.LevelDebug, Severity(fmt.Errorf("a part: %w", refused)))
	require.Equal(t, slog.LevelWarn, Severity(context.DeadlineExceeded))
	require.Equal(t, slog.LevelWarn, Severity(&pgconn.PgError{Code: "57P03"}))
}
