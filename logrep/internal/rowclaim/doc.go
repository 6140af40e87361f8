// Package rowclaim is what a statement with a locking clause needs of PostgreSQL in order to wait for other nodes.
//
//   - A Namer turns the places of the rows that it has locked into keys of the cluster's lock manager.
//   - An Occupier locks rows here that are held on other nodes, while the statement runs again. So PostgreSQL itself skips them, or
//     fails for NOWAIT.
//
// Each has its own sessions while it is in use. No commit depends on either: those of row locks have footprints (package rowkeys).
package rowclaim
