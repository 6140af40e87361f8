// Package runbook has the procedures on a cluster that only mtmctl runs: reinit, a forced quorum, a change of addresses, and the
// check before a node is dropped. Each has a plan, whose making changes nothing.
//
// It never talks to PostgreSQL; each node's mtmd does.
package runbook
