// Package lockwait finds out which processes wait for which locks in the local PostgreSQL, and cancels or terminates blockers. What to do about a
// wait is the caller's policy.
//
// Each part of mtmd that watches lock waits, such as those of apply workers, of recovery or of the walsender, queries on a connection of its own. If
// one of those connections hangs, another must still be able to terminate the process that blocks it.
package lockwait
