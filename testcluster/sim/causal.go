package main

import "mtm"

// recentCommits is how many of a node's last commits a transaction that begins there is known to have seen.
const recentCommits = 8

// inTurn is the second half of S3: n commits r after all that r has seen on its origin. A change feed shows that order.
// A forced quorum may roll back what only the lost nodes had committed.
func (c *checker) inTurn(n *node, r *record) {
	for _, gid := range append([]mtm.GID{r.gid}, r.parts...) {
		for _, seen := range c.txns[gid].saw {
			if givenUp := seen.unit().forced && seen.unit().rolled != 0; !givenUp && !seen.committed.Has(n.id) {
				c.w.fail("S3 n%d commits %s before %s, which that has seen", n.id, gid, seen.gid)
			}
		}
	}
	recent := c.recent[n.id]
	c.recent[n.id] = append(recent[max(0, len(recent)-recentCommits+1):], r)
}
