// Package locks is the cluster's lock manager. It does no I/O, like package coordinator, which owns a Manager and drives it. It persists nothing:
// a lock belongs to a session, and no session outlives its daemon.
//
// The lowest member of the generation is the master, which grants the locks and keeps a queue per key. A claim is a lock that a session holds or
// waits for, and its ticket numbers it in request order. Each member, the master included, reports its sessions' claims to the master: in full at
// first and after any gap, and otherwise as numbered changes. So messages may be lost, repeated and reordered. A member is settled once K3 lets it
// report.
//
// A try is a request that does not wait. Before the master denies a blocked try, it probes the nodes in the way: it asks them to report again, since
// a release may be on its way (K6).
//
// A node's turn at writing is a key like any other, except that the master recalls it from its holders when a request waits (package turns).
// A mark is a key that its node grants by itself, and of which the master tells all members (marks.go).
//
// # Rules, each kept by the line that names it
//
//   - K1: a master grants nothing until every member has reported in full, in this generation and to this incarnation of the master.
//   - K2: a member takes a grant only from the generation and the incarnation of the master that it reports to.
//   - K3: a member reports only when it is online, has finished all transactions of earlier generations, and all members have
//     finished those of its earlier incarnations. So a new holder sees all that a lost holder committed.
//   - K4: a node keeps its locks in a new generation only if it is a donor. A master that granted had all its members online (K1, K3),
//     so a node that was left out meanwhile is no donor.
//   - K5: a lock is released only when all members have finished its holder's transactions.
//   - K6: a try is denied only after the nodes in its way have reported again. So it does not fail for a lock whose release a client
//     has already seen, unless K5 still delays it.
//
// docs/contributing/design-locks.md says how the gateway and the appliers use it.
package locks
