package gateway

import (
	"crypto/tls"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
	"mtm/internal/testutil/testcert"
	"mtm/sql/gateway/hba"
)

// following is an Access whose TLS is found at each login.
func following(t hba.TLS, rules hba.Rules) hba.Access {
	return hba.Access{Rules: rules, Secure: func(func(hba.Query) error) hba.TLS { return t }}
}

func TestRevokedCertificateIsRefused(t *testing.T) {
	root := testcert.NewRoot(t, "root")
	good, gone := root.Issue("postgres"), root.Issue("postgres")
	ca, err := cert.LoadAuthorities([][]byte{[]byte(root.PEM())}, nil)
	require.NoError(t, err)
	lists, err := cert.LoadLists([][]byte{[]byte(root.Revoke(gone))}, nil)
	require.NoError(t, err)
	known := hba.TLS{Certificate: good.Pair(), ClientCAs: ca.Pool, ServerKnown: true, Revocation: &cert.Revocation{Server: ca, Files: []*cert.Lists{lists}}}
	unlisted, stale := known, known
	unlisted.Revocation, stale.Stale = &cert.Revocation{Server: ca}, errors.New("timeout")
	never := hba.TLS{Certificate: good.Pair(), Stale: stale.Stale}
	h, byCertificate := start(t), rules(t, "hostssl all all all cert")
	for _, c := range []struct {
		access  hba.Access
		cert    *tls.Certificate
		refusal string
	}{
		{following(known, byCertificate), good.Pair(), ""},
		{following(known, byCertificate), gone.Pair(), "certificate is revoked"},
		{following(known, nil), gone.Pair(), "certificate is revoked"},
		{following(unlisted, byCertificate), good.Pair(), "requires a valid client certificate"},
		{following(stale, byCertificate), good.Pair(), "57P03"},
		{following(stale, nil), nil, ""},
		{following(never, nil), nil, "57P03"},
	} {
		h.SetAccess(c.access)
		visitor{user: "postgres", tls: true, cert: c.cert}.expect(t, h, c.refusal)
	}
}

func TestServersDemandsForTLSHold(t *testing.T) {
	front, files := newAuthority(t).issue("postgres")
	server := hba.TLS{Certificate: front, ServerKnown: true, ServerHasTLS: true, OnlyTLS13: true}
	h := startWith(t, following(server, nil))
	require.Contains(t, libpqLogin(t, h, "user=postgres sslmode=require ssl_max_protocol_version=TLSv1.2"), "protocol version")
	require.Equal(t, "f\n", libpqLogin(t, h, "user=postgres sslmode=require"))

	h.prepend(t, "postgresql.conf", fmt.Sprintf("ssl = on\nssl_cert_file = '%s'\nssl_key_file = '%s'", giveToPostgres(t, files.Cert), giveToPostgres(t, files.Key)))
	h.prepend(t, "pg_hba.conf", "hostssl all all 127.0.0.2/32 md5\nhost all all 127.0.0.2/31 reject")
	visitor{user: "scrammer", from: 2}.expect(t, h, "pg_hba.conf requires TLS")
	visitor{user: "scrammer", from: 2, tls: true}.expect(t, h, "")
	visitor{user: "scrammer", from: 3}.expect(t, h, "") // that line only closes PostgreSQL's own port

	h.SetAccess(following(server, rules(t, "host all all all md5")))
	visitor{user: "scrammer", from: 2}.expect(t, h, "")
}
