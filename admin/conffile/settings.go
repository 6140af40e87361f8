package conffile

// Setting declares one key. Its texts are Markdown, with links relative to docs/: TestSettingsReference generates the table in
// docs/configuration.md from them.
type Setting struct {
	Key     string
	Default string
	Help    string // for mtmd --help and the manual; without a capital or a full stop
	More    string // further sentences, for the manual only

	kind kind
}

// Settings are all settings but Peers.
var Settings = []Setting{
	{Key: "node_id", kind: integer, Default: "0", Help: "this node's number, from 1 to 16, unique in the cluster"},
	{Key: "cluster", kind: text, Default: "mtm", Help: "the cluster's name, the same on every node and in the certificates"},
	{Key: "data_dir", kind: text, Help: "the directory of the [journal](glossary.md#journal), used only by `mtmd`, on a disk that honours fsync"},
	{Key: "postgres", kind: text,
		Help: "a superuser's connection string to the [main database](glossary.md#main-database) on the local PostgreSQL",
		More: "The gateway opens clients' sessions on the same server."},
	{Key: "listen", kind: listenAddress, Default: "127.0.0.1:5433",
		Help: "the gateway's address, for clients",
		More: "If it is a wildcard such as `0.0.0.0:5433`, `mtm.nodes()` and `mtmctl verify` use the host of `peer_advertise`."},
	{Key: "leader_listen", kind: listenAddress, Help: "a second address for clients, whose sessions [run on the leader](one-writer.md#for-one-application)"},
	{Key: "peer_listen", kind: listenAddress, Default: "127.0.0.1:7433", Help: "the address for [peers](glossary.md#peer) and `mtmctl`, with mutual TLS"},
	{Key: "peer_advertise", kind: dialAddress, Help: "the address that peers dial, if it is not `peer_listen`"},
	{Key: "http_listen", kind: listenAddress, Default: "127.0.0.1:8433",
		Help: "the HTTP address for `/metrics`, `/status`, the health checks and, for this machine only, `/debug/pprof`, without authentication; empty: none"},
	{Key: "health_listen", kind: listenAddress,
		Help: "a second HTTP address with only the [health checks](balancers.md#health-checks) `/livez`, `/healthz`, `/primary` and `/replica`, " +
			"which you can open to load balancers"},
	{Key: "tls_ca", kind: text, Help: "the certificate of the cluster's authority, for connections between nodes"},
	{Key: "tls_cert", kind: text, Help: "this node's certificate, made by `mtmctl cert issue`"},
	{Key: "tls_key", kind: text, Help: "the private key of `tls_cert`"},
	{Key: "client_tls_cert", kind: text,
		Help: "the [certificate shown to clients](access.md#tls); without it, that of a PostgreSQL with `ssl = on`, or else the node's"},
	{Key: "client_tls_key", kind: text, Help: "the private key of `client_tls_cert`"},
	{Key: "client_tls_ca", kind: text,
		Help: "a PEM file with the authorities that sign [clients' certificates](access.md#client-certificates); without it, PostgreSQL's " +
			"`ssl_ca_file` applies"},
	{Key: "client_tls_channel_binding", kind: onOff, Default: "true",
		Help: "offer [SCRAM channel binding](access.md#scram-and-channel-binding) to clients, as PostgreSQL does"},
	{Key: "hba_file", kind: text,
		Help: "a file with the [gateway's rules for clients](access.md#rules-of-the-gateway), in the syntax of `pg_hba.conf`; without it, only " +
			"PostgreSQL's rules apply"},
	{Key: "proxy_from", kind: list,
		Help: "the comma-separated addresses or networks of load balancers, whose connections must use the [PROXY " +
			"protocol](balancers.md#the-proxy-protocol)"},
	{Key: "max_client_connections", kind: integer, Default: "0",
		Help: "the [maximum number of clients](access.md#limits) of the gateway, besides three operators; 0: no limit"},
	{Key: "max_pending_connections", kind: integer, Default: "0",
		Help: "the maximum number of connections that are not authenticated yet; a further one displaces an old one; 0: no limit"},
	{Key: "authentication_timeout", kind: duration, Default: "60s", Help: "how long a client may take to connect and authenticate, from 1 s to 10 min"},
	{Key: "referee", kind: addressOrSwitch,
		Help: "the `host:port` of a two-node cluster's [referee](referee.md#two-nodes-and-a-referee); `true`: run as the referee, without PostgreSQL",
		More: "`mtmd --referee` means `true`, and `mtm-referee` is always a referee."},
	{Key: "log_level", kind: text, Default: "info", Help: "the least severity that is logged: `debug`, `info`, `warn` or `error`"},
	{Key: "log_format", kind: text, Default: "text", Help: "the format of the log on standard error: `text` or `json`"},
	{Key: "log_min_commit_duration", kind: duration, Default: "1s", Help: "log each [commit](troubleshooting.md#slow-commits) that takes at least this long; `0s`: none"},
	{Key: "trust_remote", kind: onOff, Default: "false", Help: "admit clients from other machines without a password if `pg_hba.conf` has `trust` for the gateway"},
	{Key: "heartbeat_send_timeout", kind: duration, Default: "50ms",
		Help: "the interval between heartbeats, at most 70 ms",
		More: "An idle node may stretch it to 115 ms."},
	{Key: "heartbeat_recv_timeout", kind: duration, Default: "700ms",
		Help: "the time without a heartbeat after which a peer counts as unreachable",
		More: "Use the same value on all nodes."},
	{Key: "exclude_slow_nodes", kind: text, Default: "majority",
		Help: "when a [slow node](glossary.md#slow-node) is excluded: `majority` (only if the other nodes are a majority), `always` (also one " +
			"of two nodes with a referee) or `never`"},
	{Key: "slow_node_threshold", kind: duration, Default: "50ms",
		Help: "the delay below which no node counts as [slow](failing-nodes.md#slow-nodes), at least 20 ms"},
	{Key: "rejoin_delay", kind: duration, Default: "2s",
		Help: "how long a node that was lost twice must be stable before it rejoins; `0s`: it rejoins at once",
		More: "The delay doubles with each further loss, up to 32 times this value."},
	{Key: "permit_timeout", kind: duration, Default: "10s",
		Help: "how long a commit waits for permission to start, for example while the membership changes",
		More: "It then fails with `57P03` or `53400`. With [one writer](glossary.md#one-writer), a new session waits this long for a leader to be " +
			"elected."},
	{Key: "outage_grace", kind: duration, Default: "5s",
		Help: "how long a node that does not serve clients keeps their sessions open; `0s`: without limit",
		More: "After that time it [ends them](drivers.md#sessions-on-a-node-that-is-out), so that pools connect to another node."},
	{Key: "drain_on_stop", kind: duration, Default: "0s",
		Help: "on `SIGTERM`, [drain](maintenance.md#restart-a-node) the node first, and give open transactions this long; `0s`: do not drain",
		More: "`mtmd.service` passes `30s` as a flag, which overrides the file."},
	{Key: "resolve_timeout", kind: duration, Default: "60s",
		Help: "how long a commit waits for its [outcome](glossary.md#outcome) before it fails with `08007`; it keeps waiting while the node is " +
			"[online](glossary.md#online)"},
	{Key: "readers_wait", kind: onOff, Default: "true",
		Help: "after a second without a client's request, let peers acknowledge commits before this node has finished them, and make its next request " +
			"wait instead",
		More: "With `false`, the committing client always waits for this node. Either way, reads see all acknowledged commits."},
	{Key: "one_round_trip", kind: onOff, Default: "true",
		Help: "with two or three nodes, decide a commit after one round trip instead of two",
		More: "The price: on a node that is cut off, commits in progress stay [in doubt](glossary.md#in-doubt) and may get `08007`. With `false`, " +
			"that node can roll more of them back, with `40001`."},
	{Key: "max_workers", kind: integer, Default: "100",
		Help: "the maximum number of connections to the local PostgreSQL that [apply](glossary.md#apply) peers' transactions",
		More: "See [slow work on other nodes](differences.md#slow-work-on-other-nodes)."},
	{Key: "apply_ahead_timeout", kind: duration, Default: "30s",
		Help: "how long peers keep their [early start](glossary.md#early-start) on a transaction of 1 MiB or more that writes nothing further; `0s`: " +
			"this node sends and applies large transactions only at commit",
		More: "After that time, the peers roll back what they have applied, and apply it again at the commit."},
	{Key: "journal_retention", kind: size, Default: "16GB",
		Help: "how much of the journal is kept for absent nodes, in `kB`, `MB`, `GB` or `TB`",
		More: "While the disk has less than 2 GB free, the journal is also limited to the size of the free space."},
	{Key: "journal_retention_time", kind: duration, Default: "24h", Help: "how long the journal is kept for absent nodes"},
	{Key: "retry_autocommit", kind: integer, Default: "5",
		Help: "how many times the gateway retries a [single statement](glossary.md#single-statement) after a conflict with a peer; 0: never",
		More: "A retry after a wait for [long work](retries.md#long-work) is not counted."},
}

// Peers is a table in the file, and JSON in the environment. It has no flag.
var Peers = Setting{Key: "peers",
	Help: "a TOML table of addresses to dial instead of the peers' `peer_advertise`, with entries such as `2 = \"host:port\"`"}
