package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"path/filepath"
)

// Files says where one side's certificates lie.
type Files struct {
	CA, Cert, Key string // paths, PEM
}

// In gives the files of name in a directory made by InitCA and Issue.
func In(dir, name string) Files {
	return Files{
		CA: filepath.Join(dir, "ca.crt"), Cert: filepath.Join(dir, name+".crt"), Key: filepath.Join(dir, name+".key"),
	}
}

// Owner is the name and the cluster (empty: none) in the certificate, which must fit its key and the authority. One that has expired is
// no error: it can be renewed while it is in use.
func (f Files) Owner() (name, cluster string, err error) {
	s, err := newStore(f)
	if err != nil {
		return "", "", err
	}
	id := s.current()
	if err := id.verifySelf("", x509.ExtKeyUsageServerAuth); err != nil && !isExpiry(err) {
		return "", "", err
	}
	name, cluster = nameOf(id.cert.Leaf)
	return name, cluster, nil
}

// ServerConfig is for listeners: the client must show a certificate of the cluster's authority. Files that change
// are read again, for the next connection; while they cannot be used the old ones stay.
func ServerConfig(f Files) (*tls.Config, error) {
	s, err := sharedStore(f)
	if err != nil {
		return nil, err
	}
	base := &tls.Config{
		MinVersion: tls.VersionTLS13,
		ClientAuth: tls.RequireAnyClientCert, // verified below, against the authority as it is at that time
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return s.current().cert, nil
		},
		SessionTicketsDisabled: true, // each connection proves itself anew
	}
	base.VerifyConnection = func(cs tls.ConnectionState) error {
		return s.current().verify(cs.PeerCertificates, "", x509.ExtKeyUsageClientAuth)
	}
	return base, nil
}

// ClientConfig is for connections to a server that must be serverName, by the authority's word. When serverName is
// empty the caller sets tls.Config.ServerName, a host name, in a clone; without any, connections fail. Verification is done by
// VerifyConnection: who replaces that function must call it.
func ClientConfig(f Files, serverName string) (*tls.Config, error) {
	s, err := sharedStore(f)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		ServerName: serverName,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return s.current().cert, nil
		},
		// Not unverified: RootCAs cannot change while we run, so VerifyConnection does what crypto/tls would do.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			name := cs.ServerName
			if name == "" { // crypto/tls leaves out addresses, which SNI does not know
				name = serverName
			}
			if name == "" {
				return errors.New("cert: no server name to verify")
			}
			return s.current().verify(cs.PeerCertificates, name, x509.ExtKeyUsageServerAuth)
		},
	}, nil
}

// PeerName is the name, and the cluster (empty: none), in the certificate that the other side of cs has proven.
func PeerName(cs tls.ConnectionState) (name, cluster string, err error) {
	if len(cs.PeerCertificates) == 0 {
		return "", "", errors.New("cert: the peer presented no certificate")
	}
	name, cluster = nameOf(cs.PeerCertificates[0])
	return name, cluster, nil
}

func nameOf(c *x509.Certificate) (name, cluster string) {
	if len(c.Subject.Organization) > 0 {
		cluster = c.Subject.Organization[0]
	}
	return c.Subject.CommonName, cluster
}
