package pgmonitor

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

// taking is a login that succeeds after d.
func taking(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

func TestVerdictOnLogins(t *testing.T) {
	const run = 10 * time.Minute
	refused := func(code string) error { return &pgconn.PgError{Code: code} }
	for name, tc := range map[string]struct {
		try      func(ctx context.Context, nth int) error
		away     bool
		verdicts []time.Duration // when it changes, first to failing
		most     int             // tests
	}{
		"full":    {try: func(context.Context, int) error { return refused(codeFull) }, most: 120},
		"down":    {try: func(context.Context, int) error { return refused("57P03") }, away: true, most: 120},
		"busy":    {try: func(ctx context.Context, _ int) error { return taking(ctx, 7*time.Second) }, most: 120},
		"hanging": {try: func(ctx context.Context, _ int) error { return taking(ctx, time.Hour) }, verdicts: []time.Duration{14 * time.Second}, most: 7},
		"one backend hangs": {most: 120, try: func(ctx context.Context, nth int) error {
			return taking(ctx, map[int]time.Duration{1: time.Hour}[nth])
		}},
		"refused for a while": {verdicts: []time.Duration{13 * time.Second, 23 * time.Second}, most: 127, try: func(_ context.Context, nth int) error {
			if nth <= 10 {
				return refused("28000")
			}
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), run)
				defer cancel()
				began, tests := time.Now(), 0
				var verdicts []time.Duration
				l := loginTest{
					try:  func(ctx context.Context) error { tests++; return tc.try(ctx, tests) },
					away: func() bool { return tc.away }, log: slog.New(slog.DiscardHandler), verdict: &atomic.Pointer[error]{},
					tell: func(bool) {
						if time.Since(began) < run {
							verdicts = append(verdicts, time.Since(began))
						}
					},
				}
				require.ErrorIs(t, l.Run(ctx), context.DeadlineExceeded)
				require.Equal(t, tc.verdicts, verdicts)
				require.LessOrEqual(t, tests, tc.most)
			})
		})
	}
}
