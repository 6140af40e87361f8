package session

import "mtm/internal/mtm"

// lossSuffix ends the message of a lost conflict. Only clients get it: programs may match the message's beginning, and a node of release 0.7.0
// recognizes a peer's conflict by the whole message.
const lossSuffix = ": conflict with a concurrent transaction"

// reportLoss has e logged if it is a lost conflict with another transaction, and returns the message for the client.
func (s *Session) reportLoss(e *mtm.Error) (message string) {
	loss, lost := e.Loss()
	if !lost {
		return e.Msg
	}
	if c := &s.conflict; c.cause == nil && !c.replacing { // an abort is repeated until it takes effect
		s.env.Lost(loss)
	}
	return e.Msg + lossSuffix
}
