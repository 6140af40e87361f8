package logrep

import (
	"mtm"
	"mtm/logrep/internal/payload"
)

// Joiner merges the payloads of small transactions, so that other nodes can apply them as one (a group). It implements coordinator.Joiner.
type Joiner struct{}

// Joinable reports whether p may be merged with other payloads: it must be small, and hold only row changes and row locks.
func (Joiner) Joinable(p mtm.Payload) bool { return payload.Joinable(p) }

// Join returns one payload with the changes of all parts, each of which must be Joinable.
func (Joiner) Join(parts []mtm.Payload) mtm.Payload { return payload.Join(parts) }
