package api

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/statement"
)

// Founder creates a cluster for mtm.init_cluster().
type Founder interface {
	// Clusterless reports, cheaply, whether this node is running without being a member of a cluster.
	Clusterless() bool
	// InitCluster returns when the nodes at these addresses are online. If it fails, or ctx ends, it undoes what it can.
	InitCluster(ctx context.Context, self string, peers []string) *mtm.Error
}

// ShareSettings gives all nodes the settings that change results, and that ALTER SYSTEM has changed on this one. It reports false if there are
// none. Unless its error has CodeOutcomeUnknown, it has then taken the change back.
type ShareSettings = func(context.Context) (shared bool, _ *mtm.Error)

// DatabaseCommand is a CREATE, DROP or ALTER DATABASE, or a statement of a dump that is being restored, with what the cluster must know of its session.
type DatabaseCommand struct {
	statement.DatabaseCommand
	Role    string // the session's current_user
	Current string // the session's database
	// Refusal is set if the statement may not run where it was sent, such as in a transaction block. The client gets this error only if the statement
	// is about a replicated database.
	Refusal *mtm.Error
	// InSession runs a statement in the client's session, if its database is not replicated. No other session can copy that database.
	InSession func(sql string) error

	// Restores is the kind of statement, such as CREATE ROLE, if the session is restoring a dump, and otherwise 0. The cluster treats a dump's
	// statements specially: for example, it skips those that would drop mtm's own roles.
	Restores statement.DumpStep
	Text     string // the statement, in UTF-8
	Relayed  bool   // the session's database is not replicated
	// Single is set if the statement comes from pg_dump's output for one database, and not from the server-wide first part of pg_dumpall's. A dump's
	// DROP DATABASE only empties the main database, which holds the cluster's state. From a session in that database it is refused if Single is set;
	// pg_dumpall's restore has dropped other databases by then, and must go on.
	Single bool
}
