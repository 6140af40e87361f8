//nolint:staticcheck // x509.ParseRevocationList refuses lists of version 1, which openssl ca makes unless it is told to number them
package cert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
	"time"
)

// Lists are the certificate revocation lists (RFC 5280, section 5) in one file.
type Lists struct{ all []*list }

type list struct {
	signed  *pkix.CertificateList
	issuer  string
	revoked map[string]bool // by serial number
}

// LoadLists is the Loader of one PEM file.
func LoadLists(texts [][]byte, _ *Lists) (*Lists, error) {
	blocks, err := pemBlocks(texts[0], "X509 CRL", "revocation list")
	if err != nil {
		return nil, err
	}
	file := &Lists{}
	for _, der := range blocks {
		signed, err := x509.ParseDERCRL(der)
		if err != nil {
			return nil, err
		}
		var issuer pkix.Name
		issuer.FillFromRDNSequence(&signed.TBSCertList.Issuer)
		l := &list{signed: signed, issuer: issuer.String(), revoked: map[string]bool{}}
		for _, entry := range signed.TBSCertList.RevokedCertificates {
			l.revoked[entry.SerialNumber.String()] = true
		}
		file.all = append(file.all, l)
	}
	return file, nil
}

func (l *list) isSignedBy(issuer *x509.Certificate) bool {
	return l.issuer == issuer.Subject.String() && issuer.CheckCRLSignature(l.signed) == nil
}

func (l *list) revokes(c *x509.Certificate) bool { return l.revoked[c.SerialNumber.String()] }

// covers reports whether the list would name c, a certificate of its issuer, if that were revoked.
func (l *list) covers(c *x509.Certificate, now time.Time) bool {
	content := l.signed.TBSCertList
	if now.Before(content.ThisUpdate) || !content.NextUpdate.IsZero() && now.After(content.NextUpdate) {
		return false
	}
	return !slices.ContainsFunc(content.Extensions, func(e pkix.Extension) bool {
		if e.Id.Equal(oidIssuingDistributionPoint) {
			return !inScope(e.Value, c)
		}
		return e.Critical // such as the mark of a list that has only the changes to another
	})
}

var oidIssuingDistributionPoint = asn1.ObjectIdentifier{2, 5, 29, 28}

// inScope reports whether a list with this issuing distribution point is for c, and for all reasons to revoke it.
func inScope(extension []byte, c *x509.Certificate) bool {
	var scope struct {
		Point struct {
			Names []asn1.RawValue `asn1:"optional,tag:0"`
		} `asn1:"optional,tag:0"`
		OnlyUsers       bool           `asn1:"optional,tag:1"`
		OnlyAuthorities bool           `asn1:"optional,tag:2"`
		OnlyReasons     asn1.BitString `asn1:"optional,tag:3"`
		Indirect        bool           `asn1:"optional,tag:4"`
		OnlyAttributes  bool           `asn1:"optional,tag:5"`
	}
	if _, err := asn1.Unmarshal(extension, &scope); err != nil || scope.OnlyReasons.BitLength > 0 || scope.Indirect || scope.OnlyAttributes {
		return false
	}
	if scope.OnlyUsers && c.IsCA || scope.OnlyAuthorities && !c.IsCA {
		return false
	}
	return len(scope.Point.Names) == 0 ||
		slices.ContainsFunc(scope.Point.Names, func(name asn1.RawValue) bool { return slices.Contains(c.CRLDistributionPoints, string(name.Bytes)) })
}
