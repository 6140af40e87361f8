// Package lockwatch joins the locks of all members: those of the lock manager, of each PostgreSQL, and the gateways' waits before a retry.
// It answers the view mtm.locks from them, and ends deadlocks that no single PostgreSQL can see.
//
// There is no central detector. A node looks only while one of its sessions could be a victim, and aborts only its own sessions. The victim
// is a function of the waits alone, so nodes that look at the same time choose the same one. A wait counts only if two readings in a row
// show it, so the waits of a cycle did exist at one moment. A member that does not answer can delay a detection, but not cause one.
package lockwatch
