package container

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mtm/admin"
	"mtm/admin/variables"
	"mtm/internal/network/cert"
	"mtm/internal/pg/pgname"
	"mtm/logrep/conninfo"
	"mtm/referee"
	"mtm/sql/schema"
)

const (
	role           = "mtm"                 // mtmd's own in PostgreSQL
	socketDir      = "/var/run/postgresql" // PostgreSQL has no TCP port
	port           = "5432"                // of its socket, and of the gateway
	defaultCertDir = "/etc/mtm/certs"
	defaultHealth  = ":8434"
)

// Config is what the environment says.
type Config struct {
	self    admin.Node
	nodes   []admin.Node           // all, by ID
	list    func() (string, error) // reads the list of nodes as it is now
	cluster string
	certs   cert.Files
	route   schema.Route

	data                     string // PGDATA
	user, password, database string
	method                   string // by which clients authenticate
	initdbArgs, walDir       string

	backup  backupConfig
	restore restoreConfig
}

// ReadConfig reads the variables by getenv. hostname tells which of the nodes this is, unless a variable does.
func ReadConfig(getenv func(string) string, hostname string) (*Config, error) {
	c := &Config{data: getenv("PGDATA"), method: cmp.Or(getenv("POSTGRES_HOST_AUTH_METHOD"), "scram-sha-256"), walDir: getenv("POSTGRES_INITDB_WALDIR")}
	for name, to := range map[string]*string{
		"POSTGRES_USER": &c.user, "POSTGRES_PASSWORD": &c.password, "POSTGRES_DB": &c.database, "POSTGRES_INITDB_ARGS": &c.initdbArgs,
	} {
		var err error
		if *to, err = secret(getenv, name); err != nil {
			return nil, err
		}
	}
	c.user = cmp.Or(c.user, "postgres")
	c.database = cmp.Or(c.database, c.user)
	switch {
	case !filepath.IsAbs(c.data):
		return nil, fmt.Errorf("PGDATA is %q: it must be an absolute path in the volume", c.data)
	case c.user == role:
		return nil, fmt.Errorf("POSTGRES_USER is %q, which is the role of mtmd: choose another name", role)
	case len(c.user) > pgname.MaxBytes || len(c.database) > pgname.MaxBytes:
		return nil, fmt.Errorf("POSTGRES_USER and POSTGRES_DB may have %d bytes at most", pgname.MaxBytes)
	case strings.ContainsAny(c.password, "\r\n"):
		return nil, errors.New("POSTGRES_PASSWORD has several lines: it must be one")
	case !slices.Contains([]string{"scram-sha-256", "md5", "password", "trust"}, c.method):
		return nil, fmt.Errorf("POSTGRES_HOST_AUTH_METHOD is %q: it must be scram-sha-256, md5, password or trust", c.method)
	}
	if route := getenv("MTM_ROUTE"); route != "" {
		if err := c.route.Set(route); err != nil {
			return nil, fmt.Errorf("MTM_ROUTE is %q: %w", route, err)
		}
	}
	if err := c.readNodes(getenv, hostname); err != nil {
		return nil, err
	}
	if err := errors.Join(c.backup.read(getenv, c.self.ID), c.restore.read(getenv)); err != nil {
		return nil, err
	}
	var err error
	c.certs, c.cluster, err = readCertificate(getenv, cert.NodeName(c.self.ID))
	return c, err
}

// secret reads a variable, or the file that its twin with _FILE names.
func secret(getenv func(string) string, name string) (string, error) {
	value, file := getenv(name), getenv(name+"_FILE")
	switch {
	case file == "":
		return value, nil
	case value != "":
		return "", fmt.Errorf("both %s and %[1]s_FILE are set: remove one", name)
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("%s_FILE: %w", name, err)
	}
	return strings.TrimRight(string(text), "\r\n"), nil
}

// listedNodes reads MTM_NODES, or the file in MTM_NODES_FILE as it is now, and sorts the nodes by ID.
func (c *Config) listedNodes() ([]admin.Node, error) {
	text, err := c.list()
	if err != nil {
		return nil, err
	}
	nodes, err := admin.ParseNodes(admin.SplitNodes(text), true)
	if err != nil {
		return nil, fmt.Errorf("MTM_NODES has %w", err)
	}
	if len(nodes) == 0 {
		return nil, errors.New(`MTM_NODES is not set: list all nodes, as in "1=db1:7433 2=db2:7433 3=db3:7433"`)
	}
	slices.SortFunc(nodes, func(a, b admin.Node) int { return a.ID - b.ID })
	return nodes, nil
}

// refreshNodes takes over a changed list of nodes, so that the cluster can grow without a restart of this container. It keeps the previous
// list if the new one is unusable.
func (c *Config) refreshNodes() error {
	nodes, err := c.listedNodes()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(nodes, func(n admin.Node) bool { return n.ID == c.self.ID && n.Peer == c.self.Peer }) {
		return fmt.Errorf("MTM_NODES_FILE no longer has %d=%s, which is this node: put it back, or restart the container", c.self.ID, c.self.Peer)
	}
	c.nodes = nodes
	return nil
}

func (c *Config) readNodes(getenv func(string) string, hostname string) error {
	c.list = func() (string, error) { return secret(getenv, "MTM_NODES") }
	var err error
	if c.nodes, err = c.listedNodes(); err != nil {
		return err
	}
	id := getenv("MTM_NODE_ID")
	matches := slices.DeleteFunc(slices.Clone(c.nodes), func(n admin.Node) bool {
		if id != "" {
			return strconv.Itoa(n.ID) != id
		}
		host, _, _ := net.SplitHostPort(n.Peer)
		return host != hostname && !strings.HasPrefix(host, hostname+".")
	})
	if len(matches) != 1 {
		return fmt.Errorf("MTM_NODE_ID is %q, and the host name is %q: set one of them to that of a node in MTM_NODES", id, hostname)
	}
	c.self = matches[0]
	return nil
}

// readCertificate finds that of name, and the cluster in it.
func readCertificate(getenv func(string) string, name string) (files cert.Files, cluster string, err error) {
	in := cert.In(cmp.Or(getenv("MTM_CERT_DIR"), defaultCertDir), name)
	files = cert.Files{CA: cmp.Or(getenv("MTM_TLS_CA"), in.CA), Cert: cmp.Or(getenv("MTM_TLS_CERT"), in.Cert), Key: cmp.Or(getenv("MTM_TLS_KEY"), in.Key)}
	if _, cluster, err = files.Owner(); err != nil {
		err = fmt.Errorf("%w. Mount %s, %s and %s so that user %d can read them; mtmctl cert bundle makes them", err, files.CA, files.Cert, files.Key, os.Geteuid())
	}
	return files, cmp.Or(getenv("MTM_CLUSTER"), cluster, "mtm"), err
}

func certificateEnv(files cert.Files, cluster string) []string {
	return []string{"MTM_CLUSTER=" + cluster, "MTM_TLS_CA=" + files.CA, "MTM_TLS_CERT=" + files.Cert, "MTM_TLS_KEY=" + files.Key}
}

// SetRefereeDefaults gives mtm-referee those variables that the user has not set. args is its command line.
func SetRefereeDefaults(args []string) error {
	if os.Getenv("MTM_DATA_DIR") == "" && !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--data-dir") }) {
		// A referee that starts empty has forgotten which node may go on alone.
		if err := (&Config{data: os.Getenv("PGDATA")}).checkLayout(refereeMark); err != nil {
			return err
		}
	}
	files, cluster, err := readCertificate(os.Getenv, referee.Name)
	for _, variable := range append(certificateEnv(files, cluster),
		"MTM_DATA_DIR="+filepath.Join(os.Getenv("PGDATA"), "referee"), "MTM_PEER_LISTEN=:7433", "MTM_HTTP_LISTEN="+defaultHealth) {
		if name, value, _ := strings.Cut(variable, "="); os.Getenv(name) == "" {
			err = errors.Join(err, os.Setenv(name, value))
		}
	}
	return err
}

// stateDir is inside PGDATA, since that may be all that the volume has. The journal and the server must never be parted.
func (c *Config) stateDir() string { return filepath.Join(c.data, "mtm") }

// dataDir is mtmd's data_dir.
func (c *Config) dataDir() string { return filepath.Join(c.stateDir(), "data") }

func (c *Config) passFile() string { return filepath.Join(c.stateDir(), "pgpass") }

// daemonEnv is the environment of mtmd. What environ sets of its settings stands, but for the place of its data.
// Unknown variables have had their warning.
func (c *Config) daemonEnv(environ []string) []string {
	_, peerPort, _ := net.SplitHostPort(c.self.Peer)
	return slices.Concat([]string{
		"MTM_LISTEN=:" + port, "MTM_PEER_LISTEN=:" + peerPort, "MTM_PEER_ADVERTISE=" + c.self.Peer, "MTM_HEALTH_LISTEN=" + defaultHealth,
		"MTM_DRAIN_ON_STOP=30s", "MTM_TRUST_REMOTE=" + strconv.FormatBool(c.method == "trust"),
	}, slices.DeleteFunc(withoutClientSettings(environ), variables.IsUnknown), certificateEnv(c.certs, c.cluster), []string{
		"MTM_NODE_ID=" + strconv.Itoa(c.self.ID), "MTM_DATA_DIR=" + c.dataDir(),
		fmt.Sprintf("MTM_POSTGRES=host=%s port=%s user=%s dbname=%s passfile=%s", socketDir, port, role, conninfo.Quote(c.database), conninfo.Quote(c.passFile())),
	})
}

// withoutClientSettings drops libpq's variables, which are for the user's own commands in the container. The variables of other
// programs, such as PG_MAJOR and PGBACKREST_STANZA, have an underscore in their names, as only one of libpq's has.
func withoutClientSettings(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return strings.HasPrefix(name, "PG") && (name == "PGCONNECT_TIMEOUT" || !strings.Contains(name, "_"))
	})
}
