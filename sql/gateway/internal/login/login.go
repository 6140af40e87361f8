// Package login takes a client from its first byte to an open session in PostgreSQL.
//
// A Login is counted against the connection limits (limits.go), may come through a load balancer (proxy.go), may begin TLS (secure.go), and is checked
// against the gateway's rules (access.go) before PostgreSQL is contacted. It may be routed to the leader (route.go). Otherwise PostgreSQL
// authenticates it (authrelay.go); only SCRAM is translated on the way (scram.go). A client is never admitted on the gateway's own identity
// (identity.go).
package login

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/hba"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// Gate holds the configuration and the state that all logins share. A field with the name of a gateway.Config field has the same meaning.
type Gate struct {
	Backend     string
	Database    string
	BackendTLS  *tls.Config
	TrustRemote bool
	Access      func() hba.Access
	Deals       func() bool
	Log         *slog.Logger

	Place                                  // the main database
	Stopping func() bool                   // reports whether the node is shutting down
	Hangs    func() bool                   // reports whether PostgreSQL answers no login
	Shed     func(sessions int) int        // ends about so many of mtmd's idle sessions, and returns how many at least
	Cluster  func() api.ClusterDefaults    // returns the cluster's default settings
	Cancel   func(key Key, forwarded bool) // handles a client's cancel request
	// Behind returns the reason why this node is not online, and so may not yet have a database that the cluster replicates, or nil if it has them
	// all.
	Behind func() *mtm.Error

	limits      limits
	loginBudget loginBudget
	files       atomic.Pointer[serverSettings]
}

// Place is what a login needs of a replicated database.
type Place struct {
	Own *own.Conn // the gateway's own superuser connection to it
	// NoteSchema is told, on that connection, whether the database has schema mtm.
	NoteSchema func(ctx context.Context, conn *pgx.Conn, installed bool)
}

// Mode says whether the gateway replicates a session's writes, or only relays it: as an unreplicated database's, or as physical replication.
type Mode uint8

// These are the ways in which the gateway serves a session.
const (
	OtherDatabase Mode = iota // a session of an unreplicated database, relayed message by message
	Physical                  // a physical replication connection, relayed as bytes
	Replicated                // a session of a replicated database
)

// Login is one client connection during startup. The caller runs Greet, Admit, Authenticate and Open in that order, after which the fields do
// not change.
type Login struct {
	Conn, Backend           net.Conn
	FromClient, FromBackend *wire.Reader

	Client    api.Client
	Forwarded bool // another node's gateway relays the client to this one
	Mode      Mode
	Logical   bool // a logical replication connection; Mode says whether its database is replicated
	// ClaimsAdmin is set if the client asks, by the application_name AdminName, to be served even while the node is not online. The session later
	// checks that its role is a member of mtm_admin.
	ClaimsAdmin bool
	// Inspects is set if the application_name is that of a command of mtmctl which examines or maintains each node, and so a quarantined one too.
	Inspects bool
	Defaults Defaults
	Settings plan.Settings
	Key      Key

	// AtLeaderPort makes leader the client's default of mtm.route. The caller may set it before Admit.
	AtLeaderPort bool
	// Find returns the gateway's handle on the named database, or nil if the database is not replicated. It is asked only about databases other than
	// the main one. The caller sets Find before Admit.
	Find func(ctx context.Context, database string) (*Place, *mtm.Error)

	gate     *Gate
	access   hba.Access
	deadline time.Time // the deadline for everything before the session's first statement
	ticket   *ticket
	who      Identity
	verified *x509.Certificate // the client's certificate; nil if it sent no valid one
	rule     *hba.Rule         // the rule that admitted the client; nil if there are no rules
	// unasked decides whether the client may log in if PostgreSQL asks it for no credentials. It returns the error for the client, or
	// nil to admit it.
	unasked func() *mtm.Error
	values  settings

	// packet is the client's startup packet, without its length. hello is the startup packet that the gateway sends to PostgreSQL in its place.
	packet, hello []byte
	out           []byte // bytes that are queued for the client
}

// Arrive begins the login of a new connection. relayed is nil unless another gateway relays conn. The caller closes the Login when the
// connection ends.
func (g *Gate) Arrive(conn net.Conn, relayed *api.Client) *Login {
	a := &Login{gate: g, Conn: conn, access: g.Access()}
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

// Close closes the connections to the client and to PostgreSQL, and removes the Login from the connection limits.
func (a *Login) Close() {
	if a.Backend != nil {
		_ = a.Backend.Close()
	}
	a.ticket.release()
	_ = a.Conn.Close()
}

// Admit checks the client against the gateway's rules and limits, and then connects to PostgreSQL for it. The caller sends any error to the
// client.
func (a *Login) Admit(ctx context.Context) *mtm.Error {
	g := a.gate
	st, err := parseStartup(a.packet)
	if err != nil {
		return wire.ProtocolError(err.Error())
	}
	a.applyLeaderPort(st)
	replication := st.get("replication")
	a.who = Identity{User: ClipName(st.get("user")), Database: ClipName(cmp.Or(st.get("database"), st.get("user"))), Physical: plan.MeansOn(replication)}
	a.Logical = pgname.SameFolded(replication, "database")
	a.ClaimsAdmin = st.get("application_name") == AdminName && !a.Logical
	a.Inspects = slices.Contains(inspectorNames, st.get("application_name")) && !a.Logical
	switch {
	case g.Stopping():
		return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "the database system is shutting down"}
	case a.who.Physical:
		a.Mode = Physical
	case ClipName(g.Database) == a.who.Database:
		a.Mode = Replicated
	}
	if e := g.checkRules(ctx, a); e != nil {
		return e
	}
	if g.Hangs() { // a client that knows several nodes then tries the next
		return &mtm.Error{Code: mtm.CodeCannotConnect, Msg: "PostgreSQL on this node answers no login", Hint: "Connect to another node, and see mtmctl status."}
	}
	if a.ticket.takeSlot(a.access.MaxClients, a.ClaimsAdmin) == noSlot {
		return errTooManyClients
	}
	place := &g.Place
	if a.Mode == OtherDatabase {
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
	if e := a.checkEncryption(ctx); e != nil {
		return e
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

// Cause returns the error to log for a connection that ended with err: errDisplaced if the gateway closed it to make room, and otherwise err.
func (a *Login) Cause(err error) error {
	if _, displaced := a.ticket.state(); displaced {
		return errDisplaced
	}
	return err
}

// Admission returns the subject of the client's certificate, if it sent a valid one, and the line of the hba rule that admitted it, if any.
func (a *Login) Admission() (subject string, line int) {
	if a.verified != nil {
		subject = a.verified.Subject.String()
	}
	if a.rule != nil {
		line = a.rule.Line
	}
	return subject, line
}

// Database returns the name of the database that the client has asked for.
func (a *Login) Database() string { return a.who.Database }

// Role returns the role as which the client has logged in.
func (a *Login) Role() string { return a.who.User }
