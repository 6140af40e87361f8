// Package cluster is the folder of what mtmctl and mtmd both run: the client that calls nodes, the overview of a cluster, the comparison of
// the nodes' data, and the procedures that SQL functions offer too. It knows a node only by its services; [mtm/internal/adminserver] and the
// parts of mtmd answer them.
package cluster
