// Package leader elects the leader, and serves the sessions with mtm.route = leader on that node.
//
// The leader is the node that the cluster's setting names, while that node is a member of the generation. When it is not, a member
// elects another by changing the setting, a replicated compare-and-set (elect.go). So all nodes agree on the leader, and it stays
// when a former one returns. Other gateways relay their sessions to it over the peer port (relay.go).
//
// Each session has a term (router.go), which ends when its leader is no longer the leader. The transactions of a routed session commit
// like all others, so the nodes stay equal whoever leads. Dense sequences and the order of transaction IDs (xids.go) do need one leader,
// and so do the rows of unlogged tables (unlogged.go).
package leader
