// Package adminserver answers operators and other nodes: the gRPC services Admin and Operator (admin.go), and the questions of SQL functions
// (ask.go). It runs what spans several nodes itself: jobs that a session starts (jobs.go), mtm.check_query() (check.go), ANALYZE (analyze.go)
// and REINDEX CONCURRENTLY (reindex.go). Everything else it passes to the part that owns it.
package adminserver
