// Package lockwait finds out which processes wait for which locks in the local PostgreSQL, and cancels or terminates blockers. What to do about
// a wait is the caller's policy.
//
// Apply, early starts, recovery, the watchdog and capture each query on a connection of their own. If one of them hangs, another must still be
// able to end the cause.
package lockwait
