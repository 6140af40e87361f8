// Package teardown carries out the steps of an uninstall on one PostgreSQL server. mtmd runs them when it is asked to, and mtmctl on a
// direct connection. [mtm/operator/uninstall] orders the steps across the servers.
package teardown
