package mtm

// Offer is the origin's own vote on a transaction with PayloadOneTrip: it has prepared and journaled it, and will not abort it without
// another node. A member votes for such a transaction only after this.
type Offer struct {
	GID       GID
	Acceptors NodeSet // as in Prepare
}

// RecVote is this member's vote for a transaction with PayloadOneTrip, which PostgreSQL holds prepared. It counts as an acceptance of
// commit, provided that all other members vote too.
type RecVote struct {
	GID GID
}

// Sync implements Record.
func (RecVote) Sync() bool { return true }

func (RecVote) record() {}
func (Offer) body()     {}
