package verify

import (
	"context"
	"slices"
)

// sameSchema reports whether all nodes have the same version of schema mtm, or none has it. They differ during an upgrade.
func (v *verifier) sameSchema(ctx context.Context) (bool, error) {
	versions := make([]string, len(v.conns))
	err := v.each(func(i int) error {
		var installed bool
		if err := v.conns[i].QueryRow(ctx, `SELECT to_regclass('mtm.version') IS NOT NULL`).Scan(&installed); err != nil || !installed {
			return err
		}
		return v.conns[i].QueryRow(ctx, `SELECT concat(version, ' ', functions) FROM mtm.version`).Scan(&versions[i])
	})
	return len(slices.Compact(versions)) == 1, err
}
