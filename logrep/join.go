package logrep

import (
	"mtm"
	"mtm/logrep/internal/payload"
)

// Joiner merges the payloads of small transactions, so that other nodes can apply them as one (a group). It implements coordinator.Joiner.
type Joiner struct{}

// Joinable reports whether p may be merged with other payloads: it must be small, and hold only row changes and row locks.
func (Joiner) Joinable(p mtm.Payload) bool { return payload.Joinable(p) }

// Join merges the changes of several transactions (parts) into one payload, which other nodes apply as one transaction. Each part must be small, and
// hold only row changes and row locks (see Joinable).
func (Joiner) Join(parts []mtm.Payload) mtm.Payload { return payload.Join(parts) }
