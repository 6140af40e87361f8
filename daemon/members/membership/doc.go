// Package membership adds and drops nodes: this one's part in init-cluster (join.go), in add-node as the new node (addself.go) and as
// the donor (donate.go), and in drop-node (members.go). The roster (roster.go) keeps the addresses of all nodes.
//
// Until the cluster is saved in the store, all that joining has changed is undone after an error or a crash (addundo.go). Which nodes
// vote is decided by generations, never here.
package membership
