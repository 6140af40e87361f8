package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"regexp"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/pflag"

	"mtm/admin/conffile"
	"mtm/generations"
	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/pg/pgpool"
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
	ClientTLS     cert.Files // each may be empty
	LogLevel      string
	LogFormat     string
	Peers         map[mtm.NodeID]string // addresses to dial instead of the advertised ones
	TrustRemote   bool
	Referee       string // host:port of it; conffile.BeReferee: this mtmd is one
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
	Access hba.Access // the rules and limits for clients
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
func AddFlags(fs *pflag.FlagSet) { conffile.AddFlags(fs) }

// Load reads file (may be empty), the environment and the flags, and checks the whole.
func Load(file string, fs *pflag.FlagSet) (Config, error) {
	v, err := conffile.Load(file, fs)
	if err != nil {
		return Config{}, err
	}
	c, err := readConfig(v)
	if err != nil {
		return c, withSource(err, v)
	}
	return c, nil
}

// blamedSetting matches how every error about a single setting begins.
var blamedSetting = regexp.MustCompile(`^setting (\w+)`)

// withSource adds to an error about a setting where its value came from.
func withSource(err error, v *conffile.Values) error {
	if m := blamedSetting.FindStringSubmatch(err.Error()); m != nil {
		return v.Locate(m[1], err)
	}
	return err
}

func readConfig(v *conffile.Values) (Config, error) {
	c := Config{
		NodeID: mtm.NodeID(v.Int("node_id")), Cluster: v.Text("cluster"), DataDir: v.Text("data_dir"),
		Postgres: v.Text("postgres"), Listen: v.Text("listen"), PeerListen: v.Text("peer_listen"),
		PeerAdvertise: v.Text("peer_advertise"), HTTPListen: v.Text("http_listen"), TLSCA: v.Text("tls_ca"),
		TLSCert: v.Text("tls_cert"), TLSKey: v.Text("tls_key"),
		ClientTLS: cert.Files{CA: v.Text("client_tls_ca"), Cert: v.Text("client_tls_cert"), Key: v.Text("client_tls_key")},
		LogLevel:  v.Text("log_level"), LogFormat: v.Text("log_format"),
		TrustRemote: v.Bool("trust_remote"), HeartbeatSend: v.Duration("heartbeat_send_timeout"),
		HeartbeatRecv: v.Duration("heartbeat_recv_timeout"), MaxWorkers: v.Int("max_workers"), OutageGrace: v.Duration("outage_grace"),
		Commits: Commits{
			PermitTimeout: v.Duration("permit_timeout"), ResolveTimeout: v.Duration("resolve_timeout"),
			ReadersWait:  v.Bool("readers_wait"),
			LogMinCommit: v.Duration("log_min_commit_duration"), OneRoundTrip: v.Bool("one_round_trip"), ApplyAhead: v.Duration("apply_ahead_timeout"),
		},
		DrainOnStop: v.Duration("drain_on_stop"), HealthListen: v.Text("health_listen"), LeaderListen: v.Text("leader_listen"),
		RetryAuto: v.Int("retry_autocommit"), Referee: v.Text("referee"), Peers: v.Peers(),
	}
	slow, slowErr := readSlowNodes(v)
	if c.Slow = slow; slowErr != nil {
		return Config{}, slowErr
	}
	c.RetentionSize, c.RetentionTime = v.Size("journal_retention"), v.Duration("journal_retention_time")
	if c.PeerAdvertise == "" {
		c.PeerAdvertise = c.PeerListen
	}
	if err := c.check(); err != nil {
		return c, err
	}
	c.Conninfo = c.clientAddress()
	if c.IsReferee() {
		return c, nil
	}
	var err error
	if c.Access, err = readAccess(v); err != nil {
		return c, err
	}
	return c, checkClientFiles(c.ClientTLS)
}

// clientAddress is the gateway's, on the host that the other nodes dial if it listens on all. Empty: that is not known either.
func (c Config) clientAddress() string {
	host, port, err := net.SplitHostPort(c.Listen)
	if err == nil && conffile.IsWildcard(host) {
		host, _, err = net.SplitHostPort(c.PeerAdvertise)
	}
	pg, pgErr := pgconn.ParseConfig(c.Postgres)
	if err != nil || pgErr != nil || c.IsReferee() || conffile.IsWildcard(host) {
		return ""
	}
	return (&url.URL{Scheme: "postgres", Host: net.JoinHostPort(host, port), Path: "/" + pgpool.DatabaseOf(pg)}).String()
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
	if err := checkListeners([]listener{
		{"listen", c.Listen}, {"leader_listen", c.LeaderListen}, {"peer_listen", c.PeerListen}, {"http_listen", c.HTTPListen}, {"health_listen", c.HealthListen},
	}); err != nil {
		return err
	}
	if err := c.checkCertificate(cert.NodeName(int(c.NodeID))); err != nil {
		return err
	}
	if _, err := pgconn.ParseConfig(c.Postgres); err != nil {
		return fmt.Errorf("setting postgres: %w", conninfo.Hide(err))
	}
	if (c.ClientTLS.Cert == "") != (c.ClientTLS.Key == "") {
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

// IsReferee reports whether this mtmd runs as a referee.
func (c Config) IsReferee() bool { return c.Referee == conffile.BeReferee }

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
	if err := checkListeners([]listener{{"peer_listen", c.PeerListen}, {"http_listen", c.HTTPListen}}); err != nil {
		return err
	}
	if err := c.checkCertificate(referee.Name); err != nil {
		return err
	}
	return c.checkLog()
}
