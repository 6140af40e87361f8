package container

import (
	"context"
	"errors"
	"fmt"

	"mtm/admin"
	"mtm/admin/lifecycle"
	"mtm/internal/pg/xidskip"
)

// A copy starts at the cluster's transaction IDs. A new node may not call the members, so the one that admits it leaves the ID with its
// mtmd, where its container finds it.

// behindError ends the servers of an empty node, which must skip to that transaction ID before it gets its copy.
type behindError struct{ target uint64 }

func (e behindError) Error() string {
	return fmt.Sprintf("its transaction IDs are far behind the cluster's %d", e.target)
}

// askToSkip tells fresh if it is far behind a member, and then gives a behindError.
func askToSkip(ctx context.Context, fresh admin.Node, members []admin.Node) error {
	var target uint64
	for _, member := range members {
		target = max(target, lifecycle.NextXID(ctx, member))
	}
	if target <= xidskip.Far || !xidskip.IsFar(lifecycle.NextXID(ctx, fresh), target) {
		return nil
	}
	_, err := lifecycle.WantXID(ctx, fresh, target)
	return errors.Join(behindError{target}, err)
}

// skipTarget is the ID that this node was asked to skip to; 0: none, or it is not empty.
func skipTarget(ctx context.Context, self admin.Node) uint64 {
	target, err := lifecycle.WantXID(ctx, self, 0)
	if err != nil || target == 0 {
		return 0
	}
	if state, err := inspect(ctx, self); err != nil || state.Phase != admin.CopyWaiting || !state.Blank {
		return 0
	}
	return target
}
