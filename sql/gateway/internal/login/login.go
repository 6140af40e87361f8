// Package login takes a client from its first byte to an open session in PostgreSQL.
//
// A Login is counted (limits.go), may come through a load balancer (proxy.go), may begin TLS, and is checked against the gateway's rules (access.go)
// before PostgreSQL hears of it. It may be routed to the leader (route.go). Otherwise PostgreSQL authenticates it (authrelay.go); only SCRAM
// is translated on the way (scram.go). A client never gets in by the gateway's identity (identity.go).
package login

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"mtm"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Gate is what all logins share. The fields that have the name of one of gateway.Config mean the same.
type Gate struct {
	Backend         string
	Database        string
	TLS, BackendTLS *tls.Config
	TrustRemote     bool
	StartupTimeout  time.Duration
	Log             *slog.Logger

	Own         *own.Conn
	Access      atomic.Pointer[func() hba.Access] // gives that of each new connection
	Stopping    func() bool                       // the node is being stopped
	Uninstalled func()                            // is told when the database has no schema mtm
	Cluster     func() ClusterDefaults            // may be nil
	Cancel      func(key Key, forwarded bool)     // handles a client's cancel request

	limits limits
	spare  spare
	files  atomic.Pointer[serverSettings]
}

// Place is a replicated database beside Gate.Database. Its fields mean what those of the Gate do.
type Place struct {
	Own         *own.Conn
	Uninstalled func()
}

// Mode says how the gateway serves a session.
type Mode uint8

// The modes.
const (
	OtherDatabase Mode = iota // relayed message by message
	Physical                  // physical replication: relayed as bytes
	Replicated                // of a replicated database
)

// Login is one connection on its way to a session: Greet, Admit, Authenticate, Open. Its fields are fixed from then on.
type Login struct {
	Conn, Backend           net.Conn
	FromClient, FromBackend *wire.Reader

	Client      Client
	Forwarded   bool // another gateway relays it
	Mode        Mode
	Logical     bool // a logical replication connection, to the database that Mode says
	ClaimsAdmin bool // its application_name is AdminName
	Defaults    Defaults
	Settings    plan.Settings
	Key         Key

	// Find gives the Place of that name; nil: it is not replicated. It is set before Admit, or is nil.
	Find func(ctx context.Context, database string) (*Place, *mtm.Error)
	// Behind says why this node may lack a replicated database; nil: it has all. It is set with Find.
	Behind func() *mtm.Error

	gate     *Gate
	access   hba.Access
	deadline time.Time // for all that precedes the first statement
	ticket   *ticket
	who      Identity
	verified *x509.Certificate // the client's; nil: it sent no valid one
	rule     *hba.Rule         // that admitted it; nil: there are no rules
	unasked  func() *mtm.Error // see unaskedRefusal
	values   settings

	packet, hello []byte // the startup packet: the client's, without its length; PostgreSQL's
	out           []byte // for the client
}

// Arrive begins a login. relayed is nil unless another gateway relays conn. The caller closes it at the end of the connection.
func (g *Gate) Arrive(conn net.Conn, relayed *Client) *Login {
	a := &Login{gate: g, Conn: conn, access: g.currentAccess()}
	a.deadline = time.Now().Add(a.access.StartupTimeout)
	if relayed != nil {
		a.Client, a.Forwarded = *relayed, true
	} else {
		a.Client.Addr = addressOf(conn.RemoteAddr())
	}
	a.ticket = g.limits.enter(conn, a.Client.Addr.Addr(), a.access.MaxPending)
	_ = conn.SetDeadline(a.deadline)
	return a
}

// Close closes both connections, and gives up the Login's share of the limits.
func (a *Login) Close() {
	if a.Backend != nil {
		_ = a.Backend.Close()
	}
	a.ticket.release()
	_ = a.Conn.Close()
}

// Admit decides whether the client may go on to PostgreSQL, and connects to that. The caller tells the client a refusal.
func (a *Login) Admit(ctx context.Context) *mtm.Error {
	g := a.gate
	st, err := parseStartup(a.packet)
	if err != nil {
		return wire.ProtocolError(err.Error())
	}
	replication := st.get("replication")
	a.who = Identity{User: ClipName(st.get("user")), Database: ClipName(cmp.Or(st.get("database"), st.get("user"))), Physical: plan.MeansOn(replication)}
	a.Logical = strings.EqualFold(replication, "database")
	a.ClaimsAdmin = st.get("application_name") == AdminName && !a.Logical
	switch {
	case g.Stopping():
		return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "the database system is shutting down"}
	case a.who.Physical:
		a.Mode = Physical
	case g.Database == "" || ClipName(g.Database) == a.who.Database:
		a.Mode = Replicated
	}
	if e := g.checkRules(ctx, a); e != nil {
		return e
	}
	if a.ticket.takeSlot(a.access.MaxClients, a.ClaimsAdmin) == noSlot {
		return errTooManyClients
	}
	place := &Place{Own: g.Own, Uninstalled: g.Uninstalled}
	if a.Mode == OtherDatabase && a.Find != nil {
		limited, cancel := context.WithDeadline(ctx, a.deadline)
		defer cancel()
		var e *mtm.Error
		if place, e = a.Find(limited, a.who.Database); e != nil {
			return e
		} else if place != nil {
			a.Mode = Replicated
		}
	}
	if a.Backend, err = g.connectBackend(ctx, a); err != nil {
		return errNoBackend(err)
	}
	a.FromClient, a.FromBackend, a.unasked = wire.NewReader(a.Conn), wire.NewReader(a.Backend), a.unaskedRefusal(ctx, a.who)
	if e := a.refusalBeforeStartup(ctx, st); e != nil {
		return e
	}
	if a.hello = plainPacket(a.packet); a.Mode == Replicated {
		if a.values, err = g.sessionDefaults(ctx, place, a.who.User, st); err != nil {
			return g.cannotLookUp("the settings of the role and the database", err)
		}
		a.hello = a.applyDefaults(st)
	}
	return nil
}

// Cause is why the connection has ended with err, for the log.
func (a *Login) Cause(err error) error {
	if _, displaced := a.ticket.state(); displaced {
		return errDisplaced
	}
	return err
}

// Admission gives the subject of the client's certificate, if it sent a valid one, and the line of the rule that admitted it, if any.
func (a *Login) Admission() (subject string, line int) {
	if a.verified != nil {
		subject = a.verified.Subject.String()
	}
	if a.rule != nil {
		line = a.rule.Line
	}
	return subject, line
}

// Database is the one that the client has asked for.
func (a *Login) Database() string { return a.who.Database }
