package api

import (
	"context"

	"mtm/internal/contract/seqhead"
)

// Writer says whether this node is the leader, which runs all sessions that have mtm.route = leader, and how high their transaction IDs may go. The
// limit lets the other nodes advance their own IDs past it, so that IDs do not go back when the leader changes.
type Writer struct {
	Leads bool // this node is the one elected to run all sessions with mtm.route = leader
	// XIDLimit bounds the PostgreSQL transaction IDs with which the elected leader may commit, or is 0 for no limit. The other nodes advance their
	// own IDs past it, so that clients never see IDs go back when the leader changes.
	XIDLimit uint64
}

// Heads gets the heads of sequences from other nodes: their first values, which one node counts through as one server would (package schema,
// heads.sql).
type Heads interface {
	// Spent reports that Use would have nothing to do. It does not block.
	Spent(seqhead.Head) bool
	// Use returns when this node owns the heads, or they have ended, or neither can be had. It keeps them until release is called.
	Use(ctx context.Context, heads []seqhead.Head) (release func())
	// Returned asks the other nodes how far they have counted in sequences.
	Returned(ctx context.Context, sequences []uint32) seqhead.Returned
}
