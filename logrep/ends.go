package logrep

import (
	"context"

	"mtm"
	"mtm/logrep/capture"
)

// PeekEnds calls [capture.PeekEnds].
func PeekEnds(ctx context.Context, cfg Config) ([]mtm.Ended, error) {
	return capture.PeekEnds(ctx, cfg.inner())
}
