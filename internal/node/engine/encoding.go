package engine

import (
	"fmt"

	"mtm"
	"mtm/internal/base/anybytes"
)

// AnyBytes reports whether all nodes are known to take text that is not UTF-8.
func (e *Engine) AnyBytes() bool {
	m := e.current.Load()
	return m != nil && e.requiresUTF8(m.abilities) == nil
}

// requiresUTF8 implements logrep.Config.RequiresUTF8. A node that is away counts too, since it could not catch up. One that was never connected
// does not: it is being added, and would refuse what it cannot store.
func (e *Engine) requiresUTF8(known *abilities) *mtm.Error {
	status := e.Status()
	if status == nil {
		return nil
	}
	for _, id := range status.Generation.Configured.Without(e.cfg.NodeID).IDs() {
		if features := known.of(id); features != 0 && !features.Has(anybytes.Feature) {
			return &mtm.Error{
				Code: "22021", Msg: fmt.Sprintf("text that is not UTF-8 cannot be replicated to node %d", id),
				Detail: "It runs an older release of mtm.", Hint: "Upgrade mtmd on all nodes.",
			}
		}
	}
	return nil
}
