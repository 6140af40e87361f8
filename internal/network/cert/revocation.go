package cert

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// ErrRevoked is wrapped by the error for a certificate that a list names, or whose authority it names.
var ErrRevoked = errors.New("is revoked")

// Revocation is what a PostgreSQL server knows of revoked certificates. A nil Revocation refuses nobody.
type Revocation struct {
	Files []*Lists
	// Unreadable is set if lists may be missing from Files. Then no certificate passes without current lists of its own authorities.
	Unreadable bool
	// Server has the authorities that the server itself trusts, or is nil. As there, their certificates pass only with a current list from
	// each authority in the chain. A certificate of another authority needs lists only if there is one for its chain.
	Server *Authorities
	// Gateway has further authorities, through which a chain may lead. It may be nil.
	Gateway *Authorities
}

// Check refuses the chain that a client has sent, its own certificate first, unless it is known not to be revoked.
func (r *Revocation) Check(sent []*x509.Certificate, now time.Time) error {
	if r == nil {
		return nil
	}
	ofServer := r.Server.chains(sent, now)
	chains := slices.Concat(ofServer, r.Gateway.chains(sent, now))
	if len(chains) == 0 {
		return errors.New("no known authority has signed the certificate")
	}
	needsLists := r.Unreadable || len(ofServer) > 0
	var uncovered error // of the longest chain: a shorter one ends at an intermediate authority, which may be revoked itself
	slices.SortStableFunc(chains, func(a, b []*x509.Certificate) int { return len(a) - len(b) })
	for _, chain := range chains {
		uncovered = nil
		for i, c := range chain[:max(1, len(chain)-1)] {
			issuer := chain[min(i+1, len(chain)-1)]
			lists := r.signedBy(issuer)
			needsLists = needsLists || len(lists) > 0
			if slices.ContainsFunc(lists, func(l *list) bool { return l.revokes(c) }) {
				return fmt.Errorf("the certificate of %q %w", c.Subject, ErrRevoked)
			}
			if !slices.ContainsFunc(lists, func(l *list) bool { return l.covers(c, now) }) {
				uncovered = fmt.Errorf("ssl_crl_file and ssl_crl_dir have no current revocation list of %q", issuer.Subject)
			}
		}
	}
	if needsLists {
		return uncovered
	}
	return nil
}

// chains returns each way from a client's certificate to one of the authorities, also those that lead on through others of them.
func (a *Authorities) chains(sent []*x509.Certificate, now time.Time) [][]*x509.Certificate {
	if a == nil {
		return nil
	}
	chains, _ := sent[0].Verify(x509.VerifyOptions{
		Roots: a.Pool, Intermediates: poolOf(sent[1:], a.all), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
	return chains
}

func (r *Revocation) signedBy(issuer *x509.Certificate) (found []*list) {
	for _, file := range r.Files {
		for _, l := range file.all {
			if l.isSignedBy(issuer) {
				found = append(found, l)
			}
		}
	}
	return found
}
