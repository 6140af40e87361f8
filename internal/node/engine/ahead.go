package engine

import (
	"mtm"
	"mtm/logrep/apply"
)

// ApplyAhead makes an early start on a large transaction of another node, as apply.Applier.Ahead does.
func (e *Engine) ApplyAhead(g apply.Growing) mtm.Follower {
	if m := e.current.Load(); m != nil {
		return m.applier.Ahead(g)
	}
	g.Done(apply.AheadGeneration)
	return nil
}
