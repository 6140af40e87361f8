package engine

import (
	"fmt"

	"mtm"
	"mtm/coordinator"
	"mtm/internal/base/anybytes"
)

// AnyBytes reports whether all nodes are known to take text that is not UTF-8.
func (e *Engine) AnyBytes() bool {
	m := e.current.Load()
	return m != nil && requiresUTF8(e.Status(), m.abilities) == nil
}

// RequiresUTF8 tells capture to refuse other text.
func (s *sink) RequiresUTF8() *mtm.Error { return requiresUTF8(s.status(), s.abilities) }

// requiresUTF8 names a node that cannot store other text. A node that is away counts too, since it could not catch up, and so does one that this
// node has never met.
func requiresUTF8(status *coordinator.Status, known *abilities) *mtm.Error {
	if status == nil { // No commit has a permit yet, so capture is only decoding again what it has checked before.
		return nil
	}
	if id := known.firstWithout(anybytes.Feature, status); id != 0 {
		return &mtm.Error{
			Code: "22021", Msg: fmt.Sprintf("text that is not UTF-8 cannot be replicated to node %d", id),
			Detail: "It runs an older release of mtm, or has never connected to this node.", Hint: "Upgrade and start mtmd on all nodes.",
		}
	}
	return nil
}
