package main

import (
	"slices"

	"mtm/internal/mtm"
)

// recentCommits is how many of a node's last commits a transaction that begins there is known to have seen.
const recentCommits = 8

// inTurn is the second half of S3: n commits r after all that r has seen on its origin. A change feed shows that order.
func (c *checker) inTurn(n *node, r *record) {
	for _, gid := range append([]mtm.GID{r.gid}, r.parts...) {
		for _, seen := range c.txns[gid].saw {
			if !c.givenUp(seen.unit()) && !seen.committed.Has(n.id) {
				c.w.fail("S3 n%d commits %s before %s, which that has seen", n.id, gid, seen.gid)
			}
		}
	}
	recent := c.recent[n.id]
	c.recent[n.id] = append(recent[max(0, len(recent)-recentCommits+1):], r)
}

// givenUp reports whether a forced quorum rolls r back, as it may with what only the lost nodes had committed. The source carries out its
// verdicts in any order. The origin of a group rolls back the parts of the group.
func (c *checker) givenUp(r *record) bool {
	rolled := func(gid mtm.GID) bool { return c.txns[gid].rolled != 0 }
	return r.forced && (r.forcedAbort || r.rolled != 0 || slices.ContainsFunc(r.parts, rolled))
}
