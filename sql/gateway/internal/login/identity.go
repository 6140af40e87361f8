package login

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"

	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/internal/wire"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/hba"
)

// PostgreSQL authenticates the gateway's connection, not the client's. What PostgreSQL learns from that connection alone (the operating system
// user by peer or ident, or a certificate) is the gateway's identity, and must never admit a client. Therefore the gateway presents no
// certificate, and a client that PostgreSQL asks for no credentials is admitted only where pg_hba.conf says trust.

// withoutCertificate returns a copy of conf without the gateway's client certificate, for connections to PostgreSQL on behalf of clients.
func withoutCertificate(conf *tls.Config) *tls.Config {
	if conf == nil {
		return nil
	}
	conf = conf.Clone()
	conf.Certificates, conf.GetClientCertificate = nil, nil
	conf.ClientSessionCache = nil // a resumed TLS session would carry the certificate of the original one
	return conf
}

// Identity holds the properties of a login that pg_hba.conf matches on, apart from its address and encryption.
type Identity struct {
	User, Database string
	Physical       bool // a physical replication connection
}

// ClipName truncates a user or database name to 63 bytes, as PostgreSQL does with the names in a startup packet.
func ClipName(name string) string { return name[:min(len(name), pgname.MaxBytes)] }

// rulesSQL lists, in order, the rules of pg_hba.conf that may apply to user $1 and database $2 ($3: physical replication) from address $4
// (empty: the Unix socket; $5: by TLS), and whether each applies for certain. A line that PostgreSQL cannot load has no method;
// hostssl while ssl is off is listed with an error too, but loads.
const rulesSQL = `WITH RECURSIVE member (oid) AS (
	SELECT oid FROM pg_roles WHERE rolname::text = $1 UNION SELECT m.roleid FROM pg_auth_members m JOIN member ON m.member = member.oid
), groups AS (SELECT rolname::text AS name FROM pg_roles JOIN member USING (oid))
SELECT coalesce(r.auth_method, ''),
	coalesce(r.type = 'local' OR r.address = 'all' OR r.netmask IS NOT NULL OR r.address IN ('samehost', 'samenet') AND $4 IN ('127.0.0.1', '::1'), false)
FROM pg_hba_file_rules() WITH ORDINALITY r
WHERE r.auth_method IS NULL OR
	CASE WHEN $4 = '' THEN r.type = 'local'
		WHEN r.type NOT IN ('host', 'hostnogssenc', CASE WHEN $5 THEN 'hostssl' ELSE 'hostnossl' END) THEN false
		WHEN r.netmask IS NULL THEN true
		WHEN family(r.address::inet) <> family(nullif($4, '')::inet) THEN false
		ELSE r.address::inet & r.netmask::inet = nullif($4, '')::inet & r.netmask::inet END
	AND EXISTS (SELECT FROM unnest(r.user_name) u WHERE CASE left(u, 1)
		WHEN '+' THEN substr(u, 2) IN (TABLE groups) WHEN '/' THEN $1 ~ substr(u, 2) COLLATE "C" ELSE u IN ('all', $1) END)
	AND EXISTS (SELECT FROM unnest(r.database) d WHERE CASE
		WHEN $3 OR d = 'replication' THEN $3 AND d = 'replication'
		WHEN d = 'sameuser' THEN $2::text = $1
		WHEN d IN ('samerole', 'samegroup') THEN $2 IN (TABLE groups)
		WHEN left(d, 1) = '/' THEN $2 ~ substr(d, 2) COLLATE "C"
		ELSE d IN ('all', $2) END)
ORDER BY r.ordinality`

// hbaRule is a line of pg_hba.conf that may apply to a login, as rulesSQL returns it. Certain means that the line is known to match.
type hbaRule struct {
	Method  string
	Certain bool
}

// onlyTrust reports whether trust is the only method by which these rules can admit a connection without asking it for credentials.
func onlyTrust(rules []hbaRule) bool {
	if slices.ContainsFunc(rules, func(r hbaRule) bool { return r.Method == "" }) {
		return false // PostgreSQL does not load such a file: the rules in force are not known
	}
	trust := false
	for _, r := range rules {
		if r.Method == "peer" || r.Method == "ident" {
			return false
		}
		trust = trust || r.Method == "trust"
		if r.Certain {
			break
		}
	}
	return trust
}

// Trusts reports whether pg_hba.conf says trust for the login who on back, the gateway's connection to PostgreSQL.
func (g *Gate) Trusts(ctx context.Context, who Identity, back net.Conn) (bool, error) {
	_, secure := back.(*tls.Conn)
	rules, err := g.backendRules(ctx, who, localAddress(back), secure)
	return onlyTrust(rules), err
}

// backendRules lists the rules of pg_hba.conf that may apply to the login who from address (empty: the Unix socket), with TLS if secure is set.
func (g *Gate) backendRules(ctx context.Context, who Identity, address string, secure bool) (rules []hbaRule, err error) {
	err = g.Own.Use(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		rows, _ := conn.Query(ctx, rulesSQL, who.User, who.Database, who.Physical, address, secure)
		rules, err = pgx.CollectRows(rows, pgx.RowToStructByPos[hbaRule])
		return err
	})
	return rules, err
}

// unaskedRefusal returns a function that decides whether the client may log in if PostgreSQL asks it for no credentials. The function returns
// the error for the client, or nil if the login is allowed. It computes its result only once.
func (a *Login) unaskedRefusal(ctx context.Context, who Identity) func() *mtm.Error {
	return sync.OnceValue(func() *mtm.Error {
		const msg = "PostgreSQL did not authenticate the client"
		if e := a.checkMethod(authRequest{code: authOK}); e != nil {
			return e
		}
		if e := a.untrustedForward(); e != nil {
			return e
		}
		if !a.gate.TrustRemote && !a.isNear() && a.method() != hba.Trust {
			return &mtm.Error{
				Code: mtm.CodeInvalidAuth, Msg: msg,
				Detail: "pg_hba.conf admits the gateway's connection without a password, and the client is on another machine.",
				Hint:   "Require a password (scram-sha-256) in pg_hba.conf, or configure the gateway to trust remote clients.",
			}
		}
		trust, err := a.gate.Trusts(ctx, who, a.Backend)
		if err != nil {
			return a.gate.cannotLookUp("the rules of pg_hba.conf", err)
		}
		if trust {
			return nil
		}
		return &mtm.Error{
			Code: mtm.CodeInvalidAuth, Msg: msg,
			Detail: fmt.Sprintf("pg_hba.conf has no trust rule for user %q and database %q. With peer or ident PostgreSQL has identified mtmd, not the client.",
				who.User, who.Database),
			Hint: "Require a password (scram-sha-256) in pg_hba.conf, for all databases. If the file was edited, correct its errors and reload it.",
		}
	})
}

// cannotLookUp refuses a client because the gateway's own connection failed. The client is not authenticated: the cause goes to the log.
func (g *Gate) cannotLookUp(what string, err error) *mtm.Error {
	g.Log.Warn("refused a client: could not read "+what, "err", err)
	return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "the gateway could not read " + what, Hint: "Try again. The log of mtmd has the cause.", Err: err}
}

// inertParams are the startup parameters, in lower case, that are safe to pass to PostgreSQL for a client that may yet be refused. Others can make
// the session run code as it starts, as session_preload_libraries does.
var inertParams = []string{"user", "database", "replication", "application_name", "client_encoding", "datestyle", "timezone", "extra_float_digits"}

// refusalBeforeStartup returns an error if the client's startup packet must not reach PostgreSQL. PostgreSQL applies a packet's settings as soon
// as it has admitted the connection, with the rights of its role (session_preload_libraries runs code), so hanging up then would be too late.
// Therefore, if the packet has such settings, a separate connection first finds out whether the client will be asked for credentials.
func (a *Login) refusalBeforeStartup(ctx context.Context, st *startup) *mtm.Error {
	bare := &startup{version: st.version}
	for _, p := range st.params {
		if slices.Contains(inertParams, pgname.Fold(p[0])) {
			bare.params = append(bare.params, p)
		}
	}
	if len(bare.params) == len(st.params) {
		return nil
	}
	refusal := a.unasked()
	if refusal == nil {
		return nil
	}
	answer, err := a.gate.firstAnswer(ctx, a, bare)
	switch {
	case err != nil:
		return errNoBackend(err)
	case answer[0] == 'E':
		return wire.ParseError(answer[5:])
	}
	if request, err := parseAuthRequest(answer); err == nil && request.code != authOK {
		return nil
	}
	return refusal
}

// firstAnswer sends PostgreSQL a startup packet, and hangs up at its first Authentication message or error, which it returns.
func (g *Gate) firstAnswer(ctx context.Context, a *Login, st *startup) ([]byte, error) {
	conn, err := g.connectBackend(ctx, a)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := conn.SetDeadline(a.deadline); err != nil {
		return nil, err
	}
	if _, err := conn.Write(st.packet()); err != nil {
		return nil, err
	}
	for r := wire.NewReader(conn); ; {
		typ, size, err := r.Header()
		if err != nil {
			return nil, err
		}
		if msg, err := r.AppendTo(nil, size); err != nil || typ == 'E' || typ == 'R' {
			return msg, err
		}
	}
}

// packet encodes st as a startup packet.
func (st *startup) packet() []byte {
	b := binary.BigEndian.AppendUint32(nil, st.version)
	for _, p := range st.params {
		b = wire.CString(wire.CString(b, p[0]), p[1])
	}
	return plainPacket(append(b, 0))
}
