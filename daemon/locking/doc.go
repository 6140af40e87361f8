// Package locking is the folder of the parts of mtmd that make locks work across nodes: deadlocks and mtm.locks, table locks held for
// another node, and the shortcut while only one node locks rows. [mtm/coordinator/locks] decides who gets a lock.
package locking
