// Package reporting shows the node's status: as JSON, over HTTP, as gauges, and in PostgreSQL for mtm.status() and mtm.nodes(). It changes
// nothing in the cluster. Its session in PostgreSQL also carries the questions that SQL functions ask the daemon.
package reporting
