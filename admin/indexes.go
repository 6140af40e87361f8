package admin

import "mtm/proto/mtmpb"

// Indexes returns a client of the node's gRPC service Indexes, which nodes call for each other.
func (c *Conn) Indexes() mtmpb.IndexesClient { return mtmpb.NewIndexesClient(c.conn) }
