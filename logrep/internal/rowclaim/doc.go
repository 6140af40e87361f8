// Package rowclaim does the work in PostgreSQL that lets a statement with a locking clause, such as FOR UPDATE, wait for other nodes.
//
//   - A Namer turns the TIDs of the rows that the statement has locked into keys of the cluster's lock manager.
//   - An Occupier locks rows in the local PostgreSQL that are held on other nodes, while the statement runs again. So PostgreSQL itself
//     skips those rows for SKIP LOCKED, or fails for NOWAIT.
//
// Each opens its own sessions while it is in use. No commit depends on either, because a commit sends its row locks as footprints (package
// rowkeys).
package rowclaim
