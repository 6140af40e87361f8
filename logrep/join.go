package logrep

import (
	"mtm"
	"mtm/logrep/internal/payload"
)

// Joiner makes the payloads of groups. It implements coordinator.Joiner.
type Joiner struct{}

// Joinable reports whether p is small, and holds row changes and row locks only.
func (Joiner) Joinable(p mtm.Payload) bool { return payload.Joinable(p) }

// Join is one payload with the changes of all parts, which are Joinable.
func (Joiner) Join(parts []mtm.Payload) mtm.Payload { return payload.Join(parts) }
