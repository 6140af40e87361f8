package schema

import (
	"fmt"

	"mtm/internal/pg/pgpool"
)

// OwnConnections is how many sessions mtmd keeps to, besides those of its apply workers and those that serve a command of a client or an
// operator. Table locks that are reserved for other nodes are held by apply workers. The replication connection counts against
// max_wal_senders instead.
const OwnConnections = pgpool.Size

// leastWorkers is the lower bound of the setting max_workers.
const leastWorkers = 2

// connections checks that mtmd's sessions fit into max_connections. Workers are opened on demand, so too little room for all is a warning.
// It returns how many sessions must fit.
func (c *checker) connections() (least int) {
	limit, reserved := c.setting("max_connections", 0), c.setting("superuser_reserved_connections", 0)+c.setting("reserved_connections", 0)
	taken := c.f.Connections + reserved
	least = max(c.p.Connections, OwnConnections+leastWorkers)
	most := max(least, OwnConnections+c.p.Workers)
	found := fmt.Sprintf("max_connections = %d, in use %d, reserved %d", limit, c.f.Connections, reserved)
	c.fatal("max_connections", limit >= taken+least, fmt.Sprintf("%s, needed by mtmd %d", found, least), restart("max_connections", taken+most))
	c.warn("max_connections_of_workers", limit >= taken+most || limit < taken+least, fmt.Sprintf("%s, used by mtmd %d at most", found, most),
		"Under load, mtmd's apply workers can take all connections. Lower max_workers, or add room for your clients to this: "+restart("max_connections", taken+most))
	return least
}
