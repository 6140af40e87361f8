// Package lifecycle creates a cluster (Init), adds a node (Add) and drops one (Drop), and checks and rehearses that beforehand. mtmctl runs
// these procedures, and so does mtmd, for mtm.init_cluster(), mtm.add_node() and mtm.drop_node(). Their steps are exported for the
// procedures that build on them, such as reinit.
//
// It keeps one promise: Init that fails leaves no node changed. It never talks to PostgreSQL; each node's mtmd does.
package lifecycle
