package cert

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"
)

// identity is one consistent reading of Files.
type identity struct {
	cert *tls.Certificate
	pool *x509.CertPool
	end  time.Time // see ChainEnd
}

// loadIdentity is the Loader of Files. What replaces an identity must have its name, and be one that peers with the same authorities accept.
func loadIdentity(texts [][]byte, used *identity) (*identity, error) {
	authorities, err := LoadAuthorities(texts[:1], nil)
	if err != nil {
		return nil, err
	}
	var shown *tls.Certificate
	if used != nil {
		shown = used.cert
	}
	pair, err := LoadPair(texts[1:], shown)
	if err != nil {
		return nil, err
	}
	fresh := &identity{cert: pair, pool: authorities.Pool, end: ChainEnd(pair, authorities.Pool)}
	if used == nil {
		return fresh, nil
	}
	return fresh, fresh.checkReplaces(used)
}

func (id *identity) checkReplaces(used *identity) error {
	name, cluster := nameOf(id.cert.Leaf)
	usedName, usedCluster := nameOf(used.cert.Leaf)
	switch {
	case name != usedName:
		return fmt.Errorf("it is the certificate of %q, and this is %q", name, usedName)
	case cluster != usedCluster && cluster != "" && usedCluster != "":
		return fmt.Errorf("it is a certificate of cluster %q, and this is cluster %q", cluster, usedCluster)
	}
	renewed := !id.cert.Leaf.Equal(used.cert.Leaf)
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		err := id.verifySelf(name, usage)
		if err != nil && (renewed || !isExpiry(err)) { // an expired certificate stays while its new authority is added
			return err
		}
	}
	return nil
}

func isExpiry(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}

// verifySelf verifies the identity's own certificate as a peer would, for that host name unless it is empty.
func (id *identity) verifySelf(name string, usage x509.ExtKeyUsage) error {
	chain := make([]*x509.Certificate, len(id.cert.Certificate))
	for i, der := range id.cert.Certificate {
		var err error
		if chain[i], err = x509.ParseCertificate(der); err != nil {
			return err
		}
	}
	return id.verify(chain, name, usage)
}

func (id *identity) verify(chain []*x509.Certificate, name string, usage x509.ExtKeyUsage) error {
	if len(chain) == 0 {
		return errors.New("cert: the peer presented no certificate")
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: id.pool, Intermediates: poolOf(chain[1:]), DNSName: name, KeyUsages: []x509.ExtKeyUsage{usage}})
	if err != nil {
		return fmt.Errorf("cert: certificate of %q: %w", chain[0].Subject.CommonName, err)
	}
	return nil
}

// store follows Files. It always has an identity.
type store struct {
	files Files
	kept  Renewable[identity]
}

// watched has the *store of each Files that a Watch looks after. All of a daemon's connections share it, so that one that is configured
// while the files are unusable gets the identity in use too.
var watched sync.Map

func sharedStore(f Files) (*store, error) {
	if s, ok := watched.Load(f); ok {
		return s.(*store), nil
	}
	return newStore(f)
}

func newStore(f Files) (*store, error) {
	s := &store{files: f}
	if _, err := s.refresh(); err != nil {
		return nil, fmt.Errorf("cert: %w", err)
	}
	return s, nil
}

func (s *store) current() *identity {
	now, _ := s.refresh()
	return now
}

// refresh takes over files that have changed. The error says why the old ones stay in use.
func (s *store) refresh() (*identity, error) {
	return s.kept.Renew(ReadFile, loadIdentity, s.files.CA, s.files.Cert, s.files.Key)
}
