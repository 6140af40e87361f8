package config

import "time"

// setting declares one key. Its texts are Markdown, with links relative to docs/: TestSettingsReference generates the table in
// docs/configuration.md from them.
type setting struct {
	key  string
	def  any    // its type is the type of the flag
	help string // for mtmd --help and the manual; without a capital or a full stop
	more string // further sentences, for the manual only
}

var settings = []setting{
	{key: "node_id", def: 0, help: "this node's number, from 1 to 16, unique in the cluster"},
	{key: "cluster", def: "mtm", help: "the cluster's name, the same on every node and in the certificates"},
	{key: "data_dir", def: "", help: "the directory of the [journal](glossary.md#journal), used only by `mtmd`, on a disk that honours fsync"},
	{key: "postgres", def: "",
		help: "a superuser's connection string to the [main database](glossary.md#main-database) on the local PostgreSQL",
		more: "The gateway opens clients' sessions on the same server."},
	{key: "listen", def: "127.0.0.1:5433",
		help: "the gateway's address, for clients",
		more: "If it is a wildcard such as `0.0.0.0:5433`, `mtm.nodes()` and `mtmctl verify` use the host of `peer_advertise`."},
	{key: "leader_listen", def: "", help: "a second address for clients, whose sessions [run on the leader](one-writer.md#for-one-application)"},
	{key: "peer_listen", def: "127.0.0.1:7433", help: "the address for [peers](glossary.md#peer) and `mtmctl`, with mutual TLS"},
	{key: "peer_advertise", def: "", help: "the address that peers dial, if it is not `peer_listen`"},
	{key: "http_listen", def: "127.0.0.1:8433",
		help: "the HTTP address for `/metrics`, `/status`, the health checks and `/debug/pprof`, without authentication; empty: none"},
	{key: "health_listen", def: "",
		help: "a second HTTP address with only the [health checks](balancers.md#health-checks) `/livez`, `/healthz`, `/primary` and `/replica`, " +
			"which you can open to load balancers"},
	{key: "tls_ca", def: "", help: "the certificate of the cluster's authority, for connections between nodes"},
	{key: "tls_cert", def: "", help: "this node's certificate, made by `mtmctl cert issue`"},
	{key: "tls_key", def: "", help: "the private key of `tls_cert`"},
	{key: "client_tls_cert", def: "", help: "the certificate shown to clients; without it, the gateway declines TLS"},
	{key: "client_tls_key", def: "", help: "the private key of `client_tls_cert`"},
	{key: "client_tls_ca", def: "",
		help: "a PEM file with the authorities that sign [clients' certificates](access.md#client-certificates); without it, clients are not asked " +
			"for one"},
	{key: "client_tls_channel_binding", def: false,
		help: "offer [SCRAM channel binding](access.md#scram-and-channel-binding) to clients, as `channel_binding=require` needs"},
	{key: "hba_file", def: "",
		help: "a file with the [gateway's rules for clients](access.md#rules-of-the-gateway), in the syntax of `pg_hba.conf`; without it, only " +
			"PostgreSQL's rules apply"},
	{key: "proxy_from", def: "",
		help: "the comma-separated addresses or networks of load balancers, whose connections must use the [PROXY " +
			"protocol](balancers.md#the-proxy-protocol)"},
	{key: "max_client_connections", def: 0,
		help: "the [maximum number of clients](access.md#limits) of the gateway, besides three operators; 0: no limit"},
	{key: "max_pending_connections", def: 0,
		help: "the maximum number of connections that are not authenticated yet; a further one displaces an old one; 0: no limit"},
	{key: "authentication_timeout", def: time.Minute, help: "how long a client may take to connect and authenticate, from 1 s to 10 min"},
	{key: "referee", def: "",
		help: "the `host:port` of a two-node cluster's [referee](referee.md#two-nodes-and-a-referee); `true`: run as the referee, without PostgreSQL",
		more: "`mtmd --referee` means `true`, and `mtm-referee` is always a referee."},
	{key: "log_level", def: "info", help: "the least severity that is logged: `debug`, `info`, `warn` or `error`"},
	{key: "log_format", def: "text", help: "the format of the log on standard error: `text` or `json`"},
	{key: "log_min_commit_duration", def: time.Second, help: "log each [commit](alerts.md#slow-commits) that takes at least this long; `0s`: none"},
	{key: "trust_remote", def: false, help: "admit clients from other machines without a password if `pg_hba.conf` has `trust` for the gateway"},
	{key: "heartbeat_send_timeout", def: 50 * time.Millisecond,
		help: "the interval between heartbeats, at most 70 ms",
		more: "An idle node may stretch it to 115 ms."},
	{key: "heartbeat_recv_timeout", def: 700 * time.Millisecond,
		help: "the time without a heartbeat after which a peer counts as unreachable",
		more: "Use the same value on all nodes."},
	{key: "exclude_slow_nodes", def: "majority",
		help: "when a [slow node](glossary.md#slow-node) is excluded: `majority` (only if the other nodes are a majority), `always` (also one " +
			"of two nodes with a referee) or `never`"},
	{key: "slow_node_threshold", def: 50 * time.Millisecond,
		help: "the delay below which no node counts as [slow](failing-nodes.md#slow-nodes), at least 20 ms"},
	{key: "rejoin_delay", def: 2 * time.Second,
		help: "how long a node that was lost twice must be stable before it rejoins; `0s`: it rejoins at once",
		more: "The delay doubles with each further loss, up to 32 times this value."},
	{key: "permit_timeout", def: 10 * time.Second,
		help: "how long a commit waits for permission to start, for example while the membership changes",
		more: "It then fails with `57P03` or `53400`. With [one writer](glossary.md#one-writer), a new session waits this long for a leader to be " +
			"elected."},
	{key: "outage_grace", def: 5 * time.Second,
		help: "how long a node that does not serve clients keeps their sessions open; `0s`: without limit",
		more: "After that time it [ends them](drivers.md#sessions-on-a-node-that-is-out), so that pools connect to another node."},
	{key: "drain_on_stop", def: time.Duration(0),
		help: "on `SIGTERM`, [drain](maintenance.md#restart-a-node) the node first, and give open transactions this long; `0s`: do not drain",
		more: "`mtmd.service` passes `30s` as a flag, which overrides the file."},
	{key: "resolve_timeout", def: 60 * time.Second,
		help: "how long a commit waits for its [outcome](glossary.md#outcome) before it fails with `08007`; it keeps waiting while the node is " +
			"[online](glossary.md#online)"},
	{key: "readers_wait", def: true,
		help: "after a second without a client's request, let peers acknowledge commits before this node has finished them, and make its next request " +
			"wait instead",
		more: "With `false`, the committing client always waits for this node. Either way, reads see all acknowledged commits."},
	{key: "one_round_trip", def: true,
		help: "with two or three nodes, decide a commit after one round trip instead of two",
		more: "The price: on a node that is cut off, commits in progress stay [in doubt](glossary.md#in-doubt) and may get `08007`. With `false`, " +
			"that node can roll more of them back, with `40001`."},
	{key: "max_workers", def: 100,
		help: "the maximum number of connections to the local PostgreSQL that [apply](glossary.md#apply) peers' transactions",
		more: "See [slow work on other nodes](rare-cases.md#slow-work-on-other-nodes)."},
	{key: "apply_ahead_timeout", def: 30 * time.Second,
		help: "how long peers keep their [early start](glossary.md#early-start) on a transaction of 1 MiB or more that writes nothing further; `0s`: " +
			"this node sends and applies large transactions only at commit",
		more: "After that time, the peers roll back what they have applied, and apply it again at the commit."},
	{key: "journal_retention", def: "16GB",
		help: "how much of the journal is kept for absent nodes, in `kB`, `MB`, `GB` or `TB`",
		more: "While the disk has less than 2 GB free, the journal is also limited to the size of the free space."},
	{key: "journal_retention_time", def: 24 * time.Hour, help: "how long the journal is kept for absent nodes"},
	{key: "retry_autocommit", def: 5,
		help: "how many times the gateway retries a [single statement](glossary.md#single-statement) after a conflict with a peer; 0: never",
		more: "A retry after a wait for [long work](locks.md#long-work) is not counted."},
}

// peersTable exists only in the file: it has no flag and no variable.
var peersTable = setting{key: "peers",
	help: "a TOML table of addresses to dial instead of the peers' `peer_advertise`, with entries such as `2 = \"host:port\"`"}
