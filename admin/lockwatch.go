package admin

import "mtm/proto/mtmpb"

// LockWatch calls the node's service of that name.
func (c *Conn) LockWatch() mtmpb.LockWatchClient { return mtmpb.NewLockWatchClient(c.conn) }
