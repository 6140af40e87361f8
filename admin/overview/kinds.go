package overview

// The warnings that both Compute and the nodes raise.
var (
	KindPaused = Declare(Declaration{
		Section: OfCluster, Code: CodePaused, Page: "maintenance.md#pause-elections",
		Meaning: "`mtmctl pause` has paused elections, so the loss of any member would stop all writes.",
		Remedy:  "Run `mtmctl resume` after the maintenance.",
	})
	KindKeptOut = Declare(Declaration{
		Section: OfService, Code: CodeKeptOut, Page: "failing-nodes.md#when-an-excluded-node-may-return",
		Meaning: "The node is kept out, because it was slow, took no login, could not apply a commit, or failed repeatedly. The message says how long it must run without faults.",
		Remedy:  "Check what the hint names. The node rejoins by itself.",
	})
	KindDropped = Declare(Declaration{
		Section: OfService, Code: CodeDropped, Page: "fresh-copy.md#give-a-node-a-fresh-copy",
		Grading: "warning; notice if the node does not answer",
		Meaning: "`mtmctl drop-node` has removed the node, or `mtmctl force-quorum` has left it out.",
		Remedy:  "Stop its `mtmd`, and remove it from `--node` and `MTM_NODES`. Or bring it back with a fresh copy.",
	})
	KindNotServing = Declare(Declaration{
		Section: OfService, Code: CodeNotServing, Page: "troubleshooting.md#symptoms",
		Grading: "warning; critical if the node cannot store large transactions",
		Meaning: "The message gives a reason that has no code of its own, such as an interrupted `mtmctl force-quorum` or a full `data_dir`.",
		Remedy: "Follow the message. Repeat an interrupted [`mtmctl force-quorum`](lost-majority.md#recover-from-a-lost-majority). On a full disk, free space for the largest " +
			"transaction, after which the node rejoins by itself.",
	})
	KindSlow = Declare(Declaration{
		Section: OfCommits, Code: CodeSlow, Page: "failing-nodes.md#slow-nodes",
		Meaning: "A slow node delays all commits, which wait for every member. The cluster has not excluded it yet, or cannot or may not.",
		Remedy:  "The message names the slow operation. The hint says what to check, and whether the node will be excluded.",
	})
	KindConfiguration = Declare(Declaration{
		Section: OfConfiguration, Code: CodeConfiguration, Page: "#causes-of-the-warning-configuration",
		Meaning: "The node runs, but its configuration or its PostgreSQL needs correcting.",
		Remedy:  "Look up the cause below.",
	})
)

// The warnings that only this package raises.
var (
	noWrites = Declare(Declaration{
		Section: OfCluster, Code: CodeNoWrites, Severity: Critical, Page: "lost-majority.md#recover-from-a-lost-majority",
		Meaning: "No node accepts writes or logins, or none answers `mtmctl`. Usually half of the nodes or more are down.",
		Remedy: "Bring the missing nodes back. If elections are paused, run `mtmctl resume`. If the nodes are lost for good, [force a " +
			"quorum](lost-majority.md#recover-from-a-lost-majority).",
	})
	inDoubt = Declare(Declaration{
		Section: OfCluster, Code: CodeInDoubt, Page: "troubleshooting.md#transactions-in-doubt",
		Grading: "warning; critical after a minute",
		Meaning: "A node failed during a commit, and the transaction is in doubt for lack of a majority.",
		Remedy:  "Bring back a majority. Never end the transaction by hand.",
	})
	scrubSkipped = Declare(Declaration{
		Section: OfCluster, Code: "scrub_skipped", Page: "scrub.md#the-scrub",
		Meaning: "The scrub could not compare the named tables, indexes or databases, or has found a fault that is no incident.",
		Remedy:  "Run `mtmctl repair`, which checks them or shows why it cannot. `mtmctl scrub start` begins another pass.",
	})
	unreachable = Declare(Declaration{
		Section: OfReach, Code: CodeUnreachable, Page: "monitoring.md#who-reaches-whom",
		Grading: "warning; notice if peers reach the node and it is not in `--node` or `MTM_NODES`",
		Meaning: "`mtmctl` got no answer from the node. The message gives the network error, and says whether peers reach the node.",
		Remedy: "Check the node's machine and `mtmd`'s log or, if peers reach it, the network from `mtmctl`. `mtmctl crosscheck` tests the links " +
			"between nodes.",
	})
	mtmdStopped = Declare(Declaration{
		Section: OfReach, Code: CodeMtmdStopped, Page: "maintenance.md#restart-a-node",
		Meaning: "`mtmd` was stopped cleanly, as by `systemctl stop mtmd`.",
		Remedy:  "Start `mtmd`. The node rejoins by itself.",
	})
	mtmdFailed = Declare(Declaration{
		Section: OfReach, Code: CodeMtmdFailed, Page: "troubleshooting.md#symptoms",
		Meaning: "`mtmd` exited with the quoted error, such as a full disk or data restored from an older backup.",
		Remedy:  "Remove the cause, and start `mtmd`.",
	})
	linkDown = Declare(Declaration{
		Section: OfReach, Code: CodeLinkDown, Page: "monitoring.md#who-reaches-whom",
		Meaning: "Two running nodes are not connected.",
		Remedy:  "Fix the network or firewall. `mtmctl crosscheck` shows which direction fails and why.",
	})
	tlsRefused = Declare(Declaration{
		Section: OfReach, Code: CodeTLSRefused, Page: "credentials.md#renewing-a-certificate",
		Grading: "warning; critical if a certificate has expired",
		Meaning: "A node or `mtmctl` rejects the other side's TLS certificate.",
		Remedy:  "Check both certificates, their authority and both clocks. Renew an expired certificate.",
	})
	refereeDown = Declare(Declaration{
		Section: OfReach, Code: CodeRefereeDown, Page: "referee.md#two-nodes-and-a-referee",
		Meaning: "The referee does not answer, or its disk has failed. Meanwhile the loss of either node stops the cluster.",
		Remedy:  "Start the referee, or fix the network. If its disk has failed, see its log.",
	})
	otherCluster = Declare(Declaration{
		Section: OfReach, Code: CodeOtherCluster, Page: "commands.md#connection-flags",
		Meaning: "An address given to `mtmctl` belongs to a cluster with another name.",
		Remedy:  "Correct `--node` or `MTM_NODES`.",
	})
	recovering = Declare(Declaration{
		Section: OfService, Code: CodeRecovering, Page: "monitoring.md#wait-for-a-state",
		Meaning: "The node is in recovery, or is new and joining.",
		Remedy:  "Wait, for example with `mtmctl wait online`. `LAG` in `mtmctl status` shows how much is left.",
	})
	commitsHang = Declare(Declaration{
		Section: OfCommits, Code: CodeCommitsHang, Page: "troubleshooting.md#slow-commits",
		Grading: "warning; critical when small commits have waited a minute",
		Meaning: "A commit has waited for the named nodes for over 1 s (DDL and large transactions: 5 s).",
		Remedy:  "Look for blocking locks in `mtm.locks`, and check those nodes' disks and load. DDL or a large transaction may simply need that long.",
	})
	certificateExpiry = Declare(Declaration{
		Section: OfConfiguration, Code: CodeCertificate, Page: "credentials.md#renewing-a-certificate",
		Grading: "warning with under 30 days left; critical with under 7",
		Meaning: "A TLS certificate expires soon or has expired: that of a node, the referee, the operator or their authorities, or one in " +
			"`client_tls_cert`, `client_tls_ca`, or PostgreSQL's `ssl_cert_file` or `ssl_ca_file`.",
		Remedy: "Renew the named certificate, or [replace the authority](credentials.md#replacing-the-certificate-authority).",
	})
	drift = Declare(Declaration{
		Section: OfConfiguration, Code: CodeDrift, Page: "postgresql-settings.md#settings-that-are-watched",
		Meaning: "The nodes differ in roles, a PostgreSQL setting that changes query results, time zone rules, a collation version, an extension's " +
			"files, the list of replicated databases, or whether the gateway admits all clients.",
		Remedy: "Follow the hint. Make roles equal with [`mtmctl repair`](repair.md#repair-rows-that-differ), and settings with `mtmctl config " +
			"set`. Give all nodes the same packages and [access rules](access.md#restrict-who-may-connect).",
	})
	mixedVersions = Declare(Declaration{
		Section: OfConfiguration, Code: CodeVersions, Severity: Notice, Page: "upgrade.md",
		Meaning: "The nodes run different versions of `mtmd`.",
		Remedy:  "Finish the rolling upgrade.",
	})
	olderNode = Declare(Declaration{
		Section: OfConfiguration, Code: CodeOlderNode, Page: "upgrade.md",
		Meaning: "A node runs a release that is too old to work beside this one.",
		Remedy:  "Stop `mtmd` on all nodes and upgrade them together, or go through the release that the message names.",
	})
)
