// Package operator is the folder of what mtmctl and mtmd both run for an operator: the calls to the nodes, the overview of a cluster,
// moving in and uninstalling. It knows a node only by its services; [mtm/internal/admin] and the parts of mtmd answer them.
package operator
