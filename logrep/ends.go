package logrep

import (
	"context"

	"mtm"
	"mtm/logrep/capture"
)

// PeekEnds lists the commits and rollbacks of mtm's prepared transactions that the replication slot has not confirmed yet, without advancing the
// slot. See [capture.PeekEnds].
func PeekEnds(ctx context.Context, cfg Config) ([]mtm.Ended, error) {
	return capture.PeekEnds(ctx, cfg.inner())
}
