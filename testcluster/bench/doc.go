// Command bench measures mtm beside other systems on this machine, in one run: every system has its turn, and then
// again, so that a machine that grows slower does so for all. They are stock PostgreSQL, PgBouncer and Galera.
// docs/performance.md has the methods and the results.
//
// A subject (subjects.go, and one file for each) compares medians of turns, and prints Markdown: its own table, and its
// lines in the table of goals. Its targets stand at the top of its file. Everything listens on loopback, lives in one
// temporary directory, and ends with the run. A run fails if a cluster's nodes differ afterwards, or one was excluded.
//
// A contest (contest.go) is a load that this tree and an earlier mtmd (earlier.go) run in turns, with goals for its rate and for the
// share that fails. The subjects tpcc, contend, one-node, all-nodes, far-nodes and release are lists of contests.
//
// The subject "pgbench" (systems.go, report.go) has no goals. Its systems: one
// stock PostgreSQL; a primary with two streaming standbys that both must have applied a commit
// (synchronous_standby_names = ANY 2, synchronous_commit = remote_apply); mtm with three nodes, with all clients on
// one of them, and with clients spread over the three. All run pgbench -M prepared; the fault proxy is left out.
//
// Two more, if -systems names them, tell what cannot be saved on this machine: "2pc", a client that commits pgbench -N's transactions on
// three stock PostgreSQL by PREPARE TRANSACTION and COMMIT PREPARED, with nothing between (so nothing survives a crash), and "relay",
// a stock PostgreSQL behind a program that copies bytes.
//
// It prints transactions per second, latencies (p50, p95, p99 of every transaction, from pgbench's log), ratios to the
// stock one, and where the time of a commit goes, from mtmd's metrics. It never prints a figure that it did not measure.
package main
