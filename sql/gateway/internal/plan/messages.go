package plan

import "mtm/sql/statement"

// TransactionID returns the ID of the open transaction, as an audit takes it.
var TransactionID = Declare("xid", "SELECT pg_catalog.pg_current_xact_id_if_assigned()::pg_catalog.xid")

// MayHaveEmitted reports whether the open transaction may have a logical message that none of its statements is known to emit: from a trigger, a
// temporary function or unreadable code. If it has written nothing else for the other nodes, an audit must look for one.
func (s *State) MayHaveEmitted() bool {
	const hidden = statement.Emits | statement.Obscure
	return (s.Block.Effects|s.Block.fired|s.private.stored.of(s.Node.Catalog).All())&hidden != 0
}
