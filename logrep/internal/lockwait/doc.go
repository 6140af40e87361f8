// Package lockwait finds out who waits for whom in the local PostgreSQL, and signals who is in the way. What to do about a wait is
// the caller's policy.
//
// Apply, early starts, recovery, the watchdog and capture each ask on a connection of their own: one that hangs must not keep another
// from ending what it hangs for.
package lockwait
