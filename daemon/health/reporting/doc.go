// Package reporting shows the node's status: as JSON, over HTTP, as gauges, and in PostgreSQL for mtm.status(), mtm.nodes() and mtm.events.
// It names the causes of that status, records its changes as events, and asks the other nodes for the cluster's overview. It changes
// nothing in the cluster. Its session in PostgreSQL also carries the questions that SQL functions ask the daemon.
//
// It also serves the read-only status page on the HTTP port (page.go), and fills the view mtm.sessions (sessions.go).
package reporting
