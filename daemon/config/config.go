package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/pflag"
	"github.com/spf13/viper"

	"mtm"
	"mtm/cert"
	"mtm/generations"
	"mtm/internal/base/markdown"
	"mtm/internal/base/units"
	"mtm/logrep/conninfo"
	"mtm/referee"
	"mtm/sql/gateway/hba"
)

// Config is everything an operator can set: in the file, as --flag-with-dashes, or as MTM_NAME in the environment
// (flags win over the environment, and that over the file).
type Config struct {
	NodeID        mtm.NodeID
	Cluster       string
	DataDir       string
	Postgres      string // libpq connection string of a superuser, to the replicated database
	Listen        string // clients
	LeaderListen  string // clients whose sessions run on the leader; empty: none
	PeerListen    string
	PeerAdvertise string
	HTTPListen    string
	HealthListen  string
	TLSCA         string
	TLSCert       string
	TLSKey        string
	ClientTLSCert string
	ClientTLSKey  string
	LogLevel      string
	LogFormat     string
	Peers         map[mtm.NodeID]string // addresses to dial instead of the advertised ones
	TrustRemote   bool
	Referee       string // host:port of it; beReferee: this mtmd is one
	Conninfo      string // where clients find this node, as far as it can tell

	HeartbeatSend time.Duration
	HeartbeatRecv time.Duration
	DrainOnStop   time.Duration
	OutageGrace   time.Duration
	MaxWorkers    int
	RetryAuto     int
	RetentionSize int64 // bytes
	RetentionTime time.Duration

	Commits
	Slow   SlowNodes
	Access hba.Access // the rules, certificates and limits for clients, with their files read
}

// Commits are the settings for this node's own commits.
type Commits struct {
	PermitTimeout  time.Duration
	ResolveTimeout time.Duration
	LogMinCommit   time.Duration
	OneRoundTrip   bool
	ReadersWait    bool
	ApplyAhead     time.Duration
}

// AddFlags declares a flag for each setting.
func AddFlags(fs *pflag.FlagSet) {
	for _, s := range settings {
		name, help := strings.ReplaceAll(s.key, "_", "-"), markdown.Plain(s.help)
		switch def := s.def.(type) {
		case int:
			fs.Int(name, def, help)
		case bool:
			fs.Bool(name, def, help)
		case time.Duration:
			fs.Duration(name, def, help)
		case string:
			fs.String(name, def, help)
		}
	}
	fs.Lookup("referee").NoOptDefVal = beReferee
	units.ExtendFlags(fs)
}

// Load reads file (may be empty), the environment and the flags, and checks the whole.
func Load(file string, fs *pflag.FlagSet) (Config, error) {
	v := viper.New()
	v.SetConfigType("toml")
	v.SetEnvPrefix("MTM")
	v.AutomaticEnv()
	for _, s := range settings {
		v.SetDefault(s.key, s.def)
		if f := fs.Lookup(strings.ReplaceAll(s.key, "_", "-")); f != nil {
			if err := v.BindPFlag(s.key, f); err != nil {
				return Config{}, err
			}
		}
	}
	var source configFile
	if file != "" {
		var err error
		if source, err = readFile(v, file); err != nil {
			return Config{}, err
		}
		if err := checkKeys(v, source); err != nil {
			return Config{}, err
		}
	}
	c, err := readConfig(v)
	if err != nil {
		return c, withSource(err, source, fs)
	}
	return c, nil
}

// checkKeys refuses misspelt settings: a setting that is silently ignored is worse than none.
func checkKeys(v *viper.Viper, file configFile) error {
	known := map[string]bool{}
	for _, s := range settings {
		known[s.key] = true
	}
	var bad []string
	for _, k := range v.AllKeys() {
		if !known[k] && !strings.HasPrefix(k, peersTable.key+".") {
			bad = append(bad, k)
		}
	}
	if len(bad) > 0 {
		sort.Strings(bad)
		return file.errorAt(file.lines[bad[0]], fmt.Errorf("unknown setting %s (mtmd --help lists them)", strings.Join(bad, ", ")))
	}
	return nil
}

func readConfig(v *viper.Viper) (Config, error) {
	if err := parseValues(v); err != nil {
		return Config{}, err
	}
	c := Config{
		NodeID: mtm.NodeID(v.GetInt("node_id")), Cluster: v.GetString("cluster"), DataDir: v.GetString("data_dir"),
		Postgres: v.GetString("postgres"), Listen: v.GetString("listen"), PeerListen: v.GetString("peer_listen"),
		PeerAdvertise: v.GetString("peer_advertise"), HTTPListen: v.GetString("http_listen"), TLSCA: v.GetString("tls_ca"),
		TLSCert: v.GetString("tls_cert"), TLSKey: v.GetString("tls_key"), ClientTLSCert: v.GetString("client_tls_cert"),
		ClientTLSKey: v.GetString("client_tls_key"), LogLevel: v.GetString("log_level"), LogFormat: v.GetString("log_format"),
		TrustRemote: v.GetBool("trust_remote"), HeartbeatSend: v.GetDuration("heartbeat_send_timeout"),
		HeartbeatRecv: v.GetDuration("heartbeat_recv_timeout"), MaxWorkers: v.GetInt("max_workers"), OutageGrace: v.GetDuration("outage_grace"),
		Commits: Commits{
			PermitTimeout: v.GetDuration("permit_timeout"), ResolveTimeout: v.GetDuration("resolve_timeout"),
			ReadersWait:  v.GetBool("readers_wait"),
			LogMinCommit: v.GetDuration("log_min_commit_duration"), OneRoundTrip: v.GetBool("one_round_trip"), ApplyAhead: v.GetDuration("apply_ahead_timeout"),
		},
		DrainOnStop: v.GetDuration("drain_on_stop"), HealthListen: v.GetString("health_listen"), LeaderListen: v.GetString("leader_listen"),
		RetryAuto: v.GetInt("retry_autocommit"), Referee: v.GetString("referee"), Peers: map[mtm.NodeID]string{},
	}
	slow, slowErr := readSlowNodes(v)
	if c.Slow = slow; slowErr != nil {
		return Config{}, slowErr
	}
	if c.Referee == "false" {
		c.Referee = ""
	}
	var err error
	if c.RetentionSize, err = units.ParseSize(v.GetString("journal_retention")); err != nil {
		return c, fmt.Errorf("setting journal_retention is %q: %w", v.GetString("journal_retention"), err)
	}
	c.RetentionTime = v.GetDuration("journal_retention_time")
	if c.PeerAdvertise == "" {
		c.PeerAdvertise = c.PeerListen
	}
	for key, addr := range v.GetStringMapString(peersTable.key) {
		id, err := strconv.Atoi(key)
		if err != nil || !mtm.NodeID(id).Valid() {
			return c, fmt.Errorf("setting peers: %q is not a node number (1 to %d)", key, mtm.MaxNodes)
		}
		c.Peers[mtm.NodeID(id)] = addr
	}
	if err := c.check(); err != nil {
		return c, err
	}
	c.Conninfo = c.clientAddress()
	if !c.IsReferee() {
		c.Access, err = readAccess(v)
	}
	return c, err
}

// clientAddress is the gateway's, on the host that the other nodes dial if it listens on all. Empty: that is not known either.
func (c Config) clientAddress() string {
	everywhere := func(host string) bool {
		ip := net.ParseIP(host)
		return host == "" || ip != nil && ip.IsUnspecified()
	}
	host, port, err := net.SplitHostPort(c.Listen)
	if err == nil && everywhere(host) {
		host, _, err = net.SplitHostPort(c.PeerAdvertise)
	}
	pg, pgErr := pgconn.ParseConfig(c.Postgres)
	if err != nil || pgErr != nil || c.IsReferee() || everywhere(host) {
		return ""
	}
	return (&url.URL{Scheme: "postgres", Host: net.JoinHostPort(host, port), Path: "/" + pg.Database}).String()
}

// check names the first thing that is wrong, and how to mend it.
func (c Config) check() error {
	if c.IsReferee() {
		return c.checkReferee()
	}
	if !c.NodeID.Valid() {
		return fmt.Errorf("setting node_id is %d: it must be 1 to %d, and differ from every other node's", c.NodeID, mtm.MaxNodes)
	}
	for key, val := range map[string]string{
		"cluster": c.Cluster, "data_dir": c.DataDir, "postgres": c.Postgres, "listen": c.Listen,
		"peer_listen": c.PeerListen, "tls_ca": c.TLSCA, "tls_cert": c.TLSCert, "tls_key": c.TLSKey,
	} {
		if val == "" {
			return fmt.Errorf("setting %s is empty: it is required (mtmd --help says what it means)", key)
		}
	}
	addrs := map[string]string{"listen": c.Listen, "peer_listen": c.PeerListen, "peer_advertise": c.PeerAdvertise, "http_listen": c.HTTPListen}
	addrs["health_listen"], addrs["leader_listen"] = c.HealthListen, c.LeaderListen
	if c.Referee != "" {
		addrs["referee"] = c.Referee
	}
	for id, a := range c.Peers {
		addrs[fmt.Sprintf("peers.%d", id)] = a
	}
	for key, a := range addrs {
		if _, _, err := net.SplitHostPort(a); err != nil && a != "" {
			return fmt.Errorf("setting %s is %q: it must be host:port (%v)", key, a, err)
		}
	}
	if err := c.checkCertificate(cert.NodeName(int(c.NodeID))); err != nil {
		return err
	}
	if _, err := pgconn.ParseConfig(c.Postgres); err != nil {
		return fmt.Errorf("setting postgres: %w", conninfo.Hide(err))
	}
	if (c.ClientTLSCert == "") != (c.ClientTLSKey == "") {
		return fmt.Errorf("settings client_tls_cert and client_tls_key: set both, or neither")
	}
	if c.HeartbeatSend <= 0 || uint64(c.HeartbeatSend.Milliseconds()) > generations.Lease/2 {
		return fmt.Errorf("setting heartbeat_send_timeout is %v: it must be above 0 and at most %d ms, or reads would wait for heartbeats", c.HeartbeatSend, generations.Lease/2)
	}
	if c.HeartbeatRecv < 2*c.HeartbeatSend {
		return fmt.Errorf("setting heartbeat_recv_timeout is %v: it must be at least twice heartbeat_send_timeout (%v)", c.HeartbeatRecv, c.HeartbeatSend)
	}
	if c.RetentionTime <= 0 {
		return fmt.Errorf("setting journal_retention_time is %v: it must be above 0", c.RetentionTime)
	}
	if c.ApplyAhead < 0 {
		return fmt.Errorf("setting apply_ahead_timeout: %v is below 0", c.ApplyAhead)
	}
	if c.DrainOnStop < 0 {
		return fmt.Errorf("setting drain_on_stop: %v is below 0", c.DrainOnStop)
	}
	if c.OutageGrace < 0 {
		return fmt.Errorf("setting outage_grace: %v is below 0", c.OutageGrace)
	}
	if c.MaxWorkers < 2 || c.RetryAuto < 0 || c.PermitTimeout <= 0 || c.ResolveTimeout <= 0 || c.LogMinCommit < 0 {
		return fmt.Errorf("settings max_workers (at least 2), retry_autocommit and log_min_commit_duration (at least 0), permit_timeout and resolve_timeout (above 0): out of range")
	}
	return c.checkLog()
}

// CertFiles are the files of mutual TLS between nodes.
func (c Config) CertFiles() cert.Files {
	return cert.Files{CA: c.TLSCA, Cert: c.TLSCert, Key: c.TLSKey}
}

// checkCertificate refuses files that the other nodes would refuse, or that cannot be read.
func (c Config) checkCertificate(want string) error {
	for _, s := range []struct{ key, path string }{{"tls_ca", c.TLSCA}, {"tls_cert", c.TLSCert}, {"tls_key", c.TLSKey}} {
		f, err := os.Open(s.path)
		if errors.Is(err, os.ErrPermission) {
			return fmt.Errorf("setting %s: %w (the user that runs mtmd must be able to read it)", s.key, err)
		} else if err != nil {
			return fmt.Errorf("setting %s: %w (create it with: mtmctl cert issue)", s.key, err)
		}
		f.Close()
	}
	name, cluster, err := c.CertFiles().Owner()
	switch {
	case err != nil:
		return fmt.Errorf("settings tls_ca, tls_cert and tls_key do not fit together: %w", err)
	case name != want:
		return fmt.Errorf("setting tls_cert: %s is the certificate of %q, and this is %q", c.TLSCert, name, want)
	case cluster != "" && cluster != c.Cluster:
		return fmt.Errorf("setting cluster is %q, but %s is a certificate of cluster %q: they must be the same", c.Cluster, c.TLSCert, cluster)
	}
	return nil
}

func (c Config) checkLog() error {
	if c.LogFormat != "text" && c.LogFormat != "json" {
		return fmt.Errorf("setting log_format is %q: it must be text or json", c.LogFormat)
	}
	_, err := c.Level()
	return err
}

// Level is the setting log_level.
func (c Config) Level() (slog.Level, error) {
	var l slog.Level
	if err := l.UnmarshalText([]byte(c.LogLevel)); err != nil {
		return l, fmt.Errorf("setting log_level is %q: it must be debug, info, warn or error", c.LogLevel)
	}
	return l, nil
}

// beReferee is the value of the setting referee that makes this mtmd one.
const beReferee = "true"

// IsReferee reports whether this mtmd runs as a referee.
func (c Config) IsReferee() bool { return c.Referee == beReferee }

// checkReferee names the first thing that is wrong with the settings of a referee; the others do not matter.
func (c Config) checkReferee() error {
	for _, s := range []struct{ key, val string }{
		{"cluster", c.Cluster}, {"data_dir", c.DataDir}, {"peer_listen", c.PeerListen},
		{"tls_ca", c.TLSCA}, {"tls_cert", c.TLSCert}, {"tls_key", c.TLSKey},
	} {
		if s.val == "" {
			return fmt.Errorf("setting %s is empty: a referee needs it (mtmd --help says what it means)", s.key)
		}
	}
	for _, s := range []struct{ key, addr string }{{"peer_listen", c.PeerListen}, {"http_listen", c.HTTPListen}} {
		if _, _, err := net.SplitHostPort(s.addr); err != nil && s.addr != "" {
			return fmt.Errorf("setting %s is %q: it must be host:port (%v)", s.key, s.addr, err)
		}
	}
	if err := c.checkCertificate(referee.Name); err != nil {
		return err
	}
	return c.checkLog()
}
