// Package reinit is a node's part in mtmctl reinit: it destroys the old copy, database and journal, so that the node can be added again.
//
// The order to do so is a file in data_dir. It is written only after the other nodes have dropped this one, and carried out while no
// daemon runs: before the journal is opened, at every start until it is done. So a crash never leaves half a copy in use.
//
// An mtmd that refuses to start with its stored state still exits. It first answers mtmctl for a moment, which is enough for a command
// that keeps asking while a service manager restarts it.
package reinit
