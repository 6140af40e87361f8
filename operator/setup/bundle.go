package setup

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgpassfile"

	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/internal/pg/pgname"
	"mtm/referee"
)

const (
	bundleFormat  = 1
	maxBundleSize = 1 << 20
	// role is the PostgreSQL role of mtmd.
	role = "mtm"
	// passwordFile is in the certificate directory, in the format of libpq's PGPASSFILE.
	passwordFile = "pgpass"
)

// Bundle is what one machine needs to know of its cluster. It holds that machine's private key and the password of mtmd's role.
type Bundle struct {
	Format   int    `json:"mtm_bundle"`
	Cluster  string `json:"cluster"`
	Node     int    `json:"node"`    // 0: the referee
	Address  string `json:"address"` // host:port that the others dial
	Referee  string `json:"referee,omitempty"`
	Database string `json:"database,omitempty"`
	Password string `json:"password,omitempty"`
	CA       string `json:"ca"` // PEM, as are Cert and Key
	Cert     string `json:"cert"`
	Key      string `json:"key"`
}

// name is the name in the machine's certificate.
func (b Bundle) name() string {
	if b.Node == 0 {
		return referee.Name
	}
	return cert.NodeName(b.Node)
}

// ReadBundle reads and checks a file that PlanBundles made.
func ReadBundle(path string) (*Bundle, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	var b Bundle
	if err = json.NewDecoder(io.LimitReader(f, maxBundleSize)).Decode(&b); err == nil {
		err = b.check()
	}
	if err != nil {
		return nil, fmt.Errorf("%s is not a usable bundle: %w. Make one with mtmctl cert bundle", path, err)
	}
	return &b, nil
}

func (b Bundle) check() error {
	if b.Format != bundleFormat {
		return fmt.Errorf("its format is %d, and this mtmctl reads %d", b.Format, bundleFormat)
	}
	if _, _, err := net.SplitHostPort(b.Address); err != nil {
		return err
	}
	if b.Node != 0 && (!mtm.NodeID(b.Node).Valid() || b.Database == "" || b.Password == "") {
		return errors.New("it lacks a valid node ID, the database or the password")
	}
	pair, err := tls.X509KeyPair([]byte(b.Cert), []byte(b.Key))
	if err != nil {
		return err
	}
	if name := pair.Leaf.Subject.CommonName; name != b.name() {
		return fmt.Errorf("it is for %s, but holds the certificate of %q", b.name(), name)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(b.CA))
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots})
	return err
}

// Site describes the machines for which bundles are made.
type Site struct {
	Dir      string         // the certificate directory
	Cluster  string         // empty: that of the authority in Dir, or "mtm"
	Database string         // empty: the cluster's name
	Nodes    map[int]string // host:port by node ID
	Referee  string         // host:port; empty: none
}

// PlanBundles lists what is missing in the certificate directory: the authority, the admin certificate, the password of mtmd's role, and a
// certificate and a bundle for each machine. Certificates that are valid for their host stay.
func PlanBundles(s Site) (*Plan, error) {
	p := newPlan()
	if err := s.planAuthority(p); err != nil {
		return nil, err
	}
	if s.Database == "" {
		s.Database = s.Cluster
	}
	if len(s.Database) > pgname.MaxBytes {
		return nil, refuse("the database name %q is longer than %d bytes: choose another with --database", s.Database, pgname.MaxBytes)
	}
	s.planCertificate(p, cert.AdminName, "")
	password, err := s.planPassword(p)
	if err != nil {
		return nil, err
	}
	for id := 1; id <= mtm.MaxNodes; id++ {
		if address, ok := s.Nodes[id]; ok {
			s.planBundle(p, Bundle{Node: id, Address: address, Referee: s.Referee, Database: s.Database, Password: password})
		}
	}
	if s.Referee != "" {
		s.planBundle(p, Bundle{Address: s.Referee})
	}
	return p, nil
}

func (s *Site) planAuthority(p *Plan) error {
	path := filepath.Join(s.Dir, "ca.crt")
	ca, err := readCertificate(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		if s.Cluster == "" {
			s.Cluster = defaultCluster
		}
		p.add(KindFile, path, fmt.Sprintf("create the certificate authority of cluster %q", s.Cluster), plain(func() error { return cert.InitCA(s.Dir, s.Cluster) }))
	case err != nil:
		return err
	case len(ca.Subject.Organization) > 0:
		name := ca.Subject.Organization[0]
		if s.Cluster != "" && s.Cluster != name {
			return refuse("%s is the authority of cluster %q, not %q: use another --cert-dir", path, name, s.Cluster)
		}
		s.Cluster = name
	case s.Cluster == "":
		s.Cluster = defaultCluster
	}
	return nil
}

// planCertificate reports whether a certificate will be issued.
func (s Site) planCertificate(p *Plan, name, host string) bool {
	files := cert.In(s.Dir, name)
	if _, _, err := files.Owner(); err == nil {
		c, err := readCertificate(files.Cert)
		if err == nil && time.Now().Before(c.NotAfter) && (host == "" || c.VerifyHostname(host) == nil) {
			return false
		}
	}
	p.add(KindFile, files.Cert, "issue the certificate of "+name, plain(func() error { return cert.Issue(s.Dir, name, host) }))
	return true
}

func (s Site) planPassword(p *Plan) (string, error) {
	path := filepath.Join(s.Dir, passwordFile)
	file, err := pgpassfile.ReadPassfile(path)
	if errors.Is(err, os.ErrNotExist) {
		password := rand.Text()
		p.add(KindFile, path, "generate the password of role "+role, plain(func() error {
			return replaceFile(path, []byte("*:*:*:"+role+":"+password+"\n"), 0o600, nil)
		}))
		return password, nil
	} else if err != nil {
		return "", err
	}
	for _, entry := range file.Entries {
		if entry.Username == role && entry.Password != "" {
			return entry.Password, nil
		}
	}
	return "", refuse("%s has no password for role %s: add a line *:*:*:%[2]s:PASSWORD", path, role)
}

func (s Site) planBundle(p *Plan, b Bundle) {
	b.Format, b.Cluster = bundleFormat, s.Cluster
	host, _, _ := net.SplitHostPort(b.Address)
	path := filepath.Join(s.Dir, b.name()+".bundle")
	if !s.planCertificate(p, b.name(), host) {
		if text, err := s.encode(b); err == nil && hasContent(path, text) {
			return
		}
	}
	detail := "write the bundle for " + b.Address
	if b.Database != "" {
		detail += fmt.Sprintf(", database %q", b.Database)
	}
	p.add(KindFile, path, detail, plain(func() error {
		text, err := s.encode(b)
		if err != nil {
			return err
		}
		return replaceFile(path, text, 0o600, nil)
	}))
}

// encode completes b with the machine's certificate.
func (s Site) encode(b Bundle) ([]byte, error) {
	files := cert.In(s.Dir, b.name())
	for path, field := range map[string]*string{files.CA: &b.CA, files.Cert: &b.Cert, files.Key: &b.Key} {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		*field = string(text)
	}
	text, err := json.MarshalIndent(b, "", "  ")
	return append(text, '\n'), err
}

func readCertificate(path string) (*x509.Certificate, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	c, err := parseCertificate(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

func parseCertificate(text []byte) (*x509.Certificate, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("no certificate in PEM format")
	}
	return x509.ParseCertificate(block.Bytes)
}
