package scenario

// operatorActs says what the operator does for each sentence of a hint. It does not know the fault.
var operatorActs = map[string]func(task){
	// Sentences that explain, or that leave the work to other hints.
	"The transaction might succeed if retried":                                         noAct,
	`See "mtmctl status"; connect to another node meanwhile`:                           noAct,
	"Connect to another node":                                                          noAct,
	"A member of mtm_admin can stay connected with application_name=mtm_admin":         noAct,
	"The node then rejoins by itself":                                                  noAct,
	"It returns by itself":                                                             noAct,
	"mtmd then goes on by itself":                                                      noAct,
	"Bring the missing nodes back, as their own warnings say":                          noAct,
	"Bring back a majority of the nodes":                                               noAct,
	"Bring one of them back":                                                           noAct,
	"Until the referee answers, the loss of a node stops the cluster":                  noAct,
	"DDL or a large transaction may need that long":                                    noAct,
	"It is not excluded, because the other members are no majority":                    noAct,
	"It is excluded when a healthy majority agrees, unless exclude_slow_nodes = never": noAct,
	"The cluster will finish it":                                                       noAct,
	"mtmctl crosscheck shows which direction fails":                                    noAct,
	"The warning <word> of <nodes> has the cause and the remedy":                       noAct,
	"See mtmctl status":                                                                noAct,
	"Connect to another node, and see mtmctl status":                                   noAct,
	"Retry the transaction":                                                            noAct,
	"With mtm.turns = strict, transactions wait longer for each other":                 noAct,
	"Try again":                     noAct,
	"<word> shows who has the turn": noAct,
	"Over slow links, use one writer, or set mtm.turns = off for programs that retry": noAct, // it only makes writes faster
	"mtmctl verify shows whether its rows differ, and what to do then":                noAct,
	"That ends with the cause, which another warning of this node names":              noAct,
	"The postmaster's process ID is in postmaster.pid":                                noAct,

	// Processes, logs and causes.
	"Ask later with: <sql>":                                            task.ask,
	"Start mtmd":                                                       task.startMtmd,
	"If it exits again, its log says why":                              task.readMtmdLog,
	"If mtmd is down or hangs, restart it":                             task.restartHungMtmd,
	"Remove the cause, and start mtmd":                                 inOrder(task.removeCause, task.startMtmd),
	"Start PostgreSQL, or see its log":                                 inOrder(task.readPostgresLog, task.startPostgres),
	"The log of this node's mtmd has the full error":                   task.readMtmdLog,
	"PostgreSQL's log on this node says why archive_command fails":     task.readPostgresLog,
	"Remove the cause; the log of this node's PostgreSQL may say more": inOrder(task.removeCause, task.readPostgresLog),
	"The log of its mtmd has the error":                                task.readMtmdLog,
	"The log of mtmd has the cause":                                    task.readMtmdLog,
	"If PostgreSQL's processes are stopped, send them SIGCONT; else kill them, and start PostgreSQL": task.continuePostgres,
	"Remove the cause on <nodes>":                                                                   onNamedNodes(task.removeCause),
	"If it is stopped, send it SIGCONT; else kill it, and start PostgreSQL":                         task.continuePostmaster,
	"See PostgreSQL's log, and remove the cause, or restart PostgreSQL with pg_ctl restart -m fast": task.readPostgresLog,

	// Places to look at.
	"Check its machine and the network":                                                      lookAt(inNetwork, inLoad),
	"Check its disks, load and network":                                                      lookAt(onDisks, inLoad, inNetwork),
	"See mtm.locks, and the disks and load of <nodes>":                                       onNamedNodes(lookAt(onDisks, inLoad)),
	"Check the network and the firewalls between them":                                       lookAt(inNetwork),
	"Check the disk of its WAL, its load, and any synchronous standby":                       lookAt(onDisks, inLoad),
	"Check the disk of its data_dir":                                                         lookAt(onDisks),
	"Check the disk of data_dir":                                                             lookAt(onDisks, inSpace),
	"Check its machine for swapping and CPU limits":                                          lookAt(inLoad),
	"Check its network for packet loss":                                                      lookAt(inNetwork),
	"Superusers and members of mtm_admin can still connect, with application_name=mtm_admin": task.lookAtSessions,
	"Check the load and the disks of its machine":                                            lookAt(inLoad, onDisks),
	"Look for a session that locks the system catalogs, and at the postmaster":               lookAt(inSessions),

	// Certificates.
	"mtmd needs no restart":                                                 noAct,
	"If the authority expires too, replace that instead":                    noAct,
	"Check the certificates of both sides, their authority, and the clocks": noAct,
	"Check the clocks of both sides":                                        noAct,
	"Run <command> in the directory of ca.key":                              task.runCommand,
	"Copy <word> and <word> to that machine, over its tls_cert and tls_key": task.installFiles,

	// Slots.
	"Until then it serves only reads, COMMIT PREPARED and ROLLBACK PREPARED":                                      noAct,
	"If this lasts, see pg_prepared_xacts and the log of its mtmd":                                                inOrder(task.commitForgotten, task.readMtmdLog),
	"mtmd creates a new slot by itself":                                                                           noAct,
	"The warning no_slot says what that waits for":                                                                noAct,
	"A new slot needs room in max_replication_slots, and the end of all open and prepared transactions":           noAct,
	"End those in pg_prepared_xacts with COMMIT PREPARED or ROLLBACK PREPARED, through the gateway of any member": task.commitForgotten,
	"With one writer, connect with application_name=mtm_admin":                                                    noAct,
	"If the gateways do not know one, restart this node's mtmd":                                                   noAct,

	// Space.
	"A disk of this node is full":                 noAct,
	"Free some space on the full disk of <nodes>": onNamedNodes(lookAt(inSpace)),
	"Free some space on that disk":                lookAt(inSpace),
	"Free some space on that disk, for example with DROP TABLE or TRUNCATE through any gateway":     inOrder(task.dropExpendable, lookAt(inSpace)),
	"If pg_wal is large, see what keeps it: pg_replication_slots, pg_stat_archiver or max_wal_size": noAct,

	// Standbys.
	"Bring the standby back": noAct, // it has no way to
	"Or go on without it: on a direct connection to this node's PostgreSQL, run <sql>; and then <sql>;": task.runDirectly,
}
