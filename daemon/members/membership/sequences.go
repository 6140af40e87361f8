package membership

import (
	"context"

	"mtm/logrep/initcopy"
)

// advanceSequences keeps this node from issuing again what an earlier node with its number has issued. Block sequences need nothing:
// their ranges are allocated by the whole cluster.
func (a *adder) advanceSequences(ctx context.Context) error {
	var former initcopy.Positions
	if a.mgr.cfg.Positions != nil {
		former = a.mgr.cfg.Positions().In(a.database)
	}
	if len(former) == 0 && !a.usedBefore() {
		return nil
	}
	var stepped []string
	for _, s := range a.start.Adaptations.Sequences {
		if s.Stepped && s.Mode != "block" {
			stepped = append(stepped, s.Name)
		}
	}
	return a.target.Advance(ctx, stepped, former)
}
