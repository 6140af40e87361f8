// # Terms
//
// docs/glossary.md defines the terms of the whole project, and package generations those of elections: donor, lull, forced quorum, kept node, epoch,
// sealed, superseded, detached, pace, loaded, busy and overdue. This package uses these most:
//
//   - The origin of a transaction is the node on which a client ran it. Its payload is its captured changes. A large payload is in a spill file.
//   - To finish a transaction is to end it in a node's PostgreSQL, with COMMIT PREPARED or ROLLBACK PREPARED.
//   - An open transaction is one that PostgreSQL cannot prepare. The client's session keeps it open while the cluster decides it.
//   - A resolver is a node that decides a transaction by Paxos in place of its origin.
//   - The drivers are the parts of mtmd that do the state machine's I/O. The gate admits commits while it is open, and allocates all GIDs.
//   - A group is one or more transactions of one origin, its parts, that commit as one under a GID of the group's own (group.go).
//   - To carry a transaction is to keep it prepared on its origin when another node's failure interrupts its commit, and to send it again. Each
//     attempt is a new group (carry.go).
//   - A one-trip commit takes one round trip instead of two. The origin sends its own yes vote first, the offer, and each member's vote also counts
//     as its Paxos acceptance of the commit. To abort after that, the origin must withdraw the offer (onetrip.go).
//   - A reader is a request of a node's own client. A pledge is a member's promise to admit no reader until it has finished a transaction, so that
//     the origin can answer its client without waiting for that member's COMMIT PREPARED (readers.go).
//   - A member is unable if it fails to apply a transaction, and not because of a conflict. If a majority has prepared that transaction, the member
//     is outvoted: it is to be excluded (outvote.go).
//   - A probe measures a node's own latency in two steps: a journal sync, and then a small durable write in PostgreSQL (pace.go).
package coordinator
