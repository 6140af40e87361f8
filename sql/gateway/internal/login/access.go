package login

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/network/cert"
	"mtm/sql/gateway/hba"
)

// checkRules refuses a client that the gateway's hba rules do not admit. Otherwise it stores the matching rule in a, for the later check of the
// method.
func (g *Gate) checkRules(ctx context.Context, a *Login) *mtm.Error {
	if a.Client.TLS != nil || a.access.Rules == nil {
		a.secure()
	}
	certErr := a.verifyCertificate()
	if errors.Is(certErr, cert.ErrRevoked) { // whatever the rules demand, as in PostgreSQL
		return a.refusal("the client certificate is revoked", certErr)
	}
	if a.access.Rules == nil {
		return nil
	}
	rule, err := a.access.Rules.Match(hba.Connection{
		Addr: a.Client.Addr.Addr(), TLS: a.Client.TLS != nil, User: a.who.User, Database: a.who.Database, Physical: a.who.Physical,
		Roles: func() ([]string, error) { return g.rolesOf(ctx, a.who.User) },
	})
	switch {
	case err != nil:
		return g.cannotLookUp("what the rules of hba_file refer to", err)
	case rule == nil:
		return a.refusal("no entry of the gateway's hba_file for "+a.describe(), errors.New("no rule matches"))
	case rule.Method == hba.Reject:
		return a.refusal("the gateway's hba_file rejects connection for "+a.describe(), fmt.Errorf("line %d", rule.Line))
	case rule.Cert != hba.NoCert && certErr != nil:
		return a.refusal("connection requires a valid client certificate", fmt.Errorf("line %d: %w", rule.Line, certErr))
	case rule.Cert == hba.VerifyFull && a.verified.Subject.CommonName != a.who.User:
		return a.refusal(fmt.Sprintf("certificate authentication failed for user %q", a.who.User),
			fmt.Errorf("line %d: the certificate is that of %q", rule.Line, a.verified.Subject.CommonName))
	}
	a.rule = rule
	return nil
}

// refusal returns the authorization error with the message msg for the client. cause appears only in the log.
func (a *Login) refusal(msg string, cause error) *mtm.Error {
	e := &mtm.Error{Code: mtm.CodeInvalidAuth, Msg: msg, Err: cause}
	if a.Client.Via != 0 {
		e.Detail = "The session is routed to the leader, whose rules apply too."
	}
	return e
}

// describe names the connection as PostgreSQL does in its refusals.
func (a *Login) describe() string {
	what, encryption := fmt.Sprintf("database %q", a.who.Database), "no encryption"
	if a.who.Physical {
		what = "replication"
	}
	if a.Client.TLS != nil {
		encryption = "SSL encryption"
	}
	return fmt.Sprintf("host %q, user %q, %s, %s", a.Client.Addr.Addr().String(), a.who.User, what, encryption)
}

// verifyCertificate verifies the client's certificate and sets a.verified, or returns why it is not valid. The TLS handshake has proved only
// that the client has the certificate's key.
func (a *Login) verifyCertificate() error {
	if a.Client.TLS == nil || len(a.Client.TLS.Certificates) == 0 {
		return errors.New("the client sent no certificate")
	}
	if a.access.ClientCAs == nil { // with nil roots, x509 would trust the system's authorities
		return errors.New("neither client_tls_ca nor ssl_ca_file names an authority")
	}
	chain, between := a.Client.TLS.Certificates, x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: a.access.ClientCAs, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	if err == nil {
		err = a.access.Revocation.Check(chain, time.Now())
	}
	if err == nil {
		a.verified = chain[0]
	}
	return err
}

// rolesSQL lists role $1 and the roles that it is a member of. As in pg_hba.conf, being a superuser does not count as membership.
const rolesSQL = `WITH RECURSIVE member (oid) AS (
	SELECT oid FROM pg_roles WHERE rolname = $1::text::name UNION SELECT m.roleid FROM pg_auth_members m JOIN member ON m.member = member.oid
) SELECT rolname::text FROM pg_roles JOIN member USING (oid)`

func (g *Gate) rolesOf(ctx context.Context, user string) (roles []string, err error) {
	err = g.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, rolesSQL, user)
		roles, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	return roles, err
}

// method returns the authentication method that the client's rule on this gateway demands, or "" if the gateway has no rules.
func (a *Login) method() hba.Method {
	if a.rule == nil {
		return ""
	}
	return a.rule.Method
}

// checkMethod refuses a client if request, PostgreSQL's first Authentication message, asks for a weaker method than an hba rule demands. Both
// this gateway's rule and that of a gateway that relays the client apply.
func (a *Login) checkMethod(request authRequest) *mtm.Error {
	for _, demanded := range []hba.Method{a.method(), a.Client.Method} {
		if !request.satisfies(demanded) {
			return &mtm.Error{
				Code: mtm.CodeInvalidAuth, Msg: fmt.Sprintf("the gateway's hba_file demands %s authentication, which PostgreSQL did not ask for", demanded),
				Hint: fmt.Sprintf("Use %s in PostgreSQL's pg_hba.conf too, in the line that the gateway's connection matches.", demanded),
			}
		}
	}
	return nil
}

// satisfies reports whether a client that answers r has given the proof that method demands.
func (r authRequest) satisfies(method hba.Method) bool {
	switch method {
	case "", hba.Trust:
		return true
	case hba.Password:
		return r.code == authCleartext || r.code == authMD5 || r.offersSCRAM()
	case hba.MD5:
		return r.code == authMD5 || r.offersSCRAM()
	case hba.SCRAM:
		return r.offersSCRAM()
	case hba.GSS:
		return r.code == authGSS
	}
	return false
}
