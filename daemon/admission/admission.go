// Package admission decides with which TLS the gateway meets its clients, so that it is no weaker than the PostgreSQL behind it.
//
// The gateway shows the first certificate that it has: that of client_tls_cert, that of a server with ssl = on, or the node's own. It trusts
// the authorities of client_tls_ca, or else the server's. The server's revocation lists and least protocol version always apply. All files
// are followed as they change, and one that is unusable replaces nothing.
package admission

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/overview"
	"mtm/internal/network/cert"
	"mtm/sql/gateway/hba"
)

// Settings are mtmd's settings for clients.
type Settings struct {
	Access hba.Access // without what TLS needs
	Files  cert.Files // client_tls_ca, client_tls_cert and client_tls_key; each may be empty
}

// Keeper completes the Settings with certificates. It is safe for concurrent use.
type Keeper struct {
	node     func() *tls.Certificate
	settings atomic.Pointer[Settings]
	server   atomic.Pointer[reading] // nil: never read

	pair, serverPair cert.Renewable[tls.Certificate]
	ca, serverCA     cert.Renewable[cert.Authorities]

	mu    sync.Mutex // guards lists, and orders the readings of the server
	lists map[string]*cert.Renewable[cert.Lists]
}

type reading struct {
	*server
	began time.Time
}

// New returns a Keeper that knows nothing of the server yet. node returns the node's own certificate.
func New(s Settings, node func() *tls.Certificate) *Keeper {
	k := &Keeper{node: node}
	k.Set(s)
	return k
}

// Set replaces the settings, for new connections.
func (k *Keeper) Set(s Settings) {
	k.settings.Store(&s)
	k.resolve() // while the files are known to be usable
}

// Settings returns the current settings.
func (k *Keeper) Settings() Settings { return *k.settings.Load() }

// Follow reads the server's settings and files on conn, which is a superuser's.
func (k *Keeper) Follow(ctx context.Context, conn *pgx.Conn) error {
	began, last := time.Now(), new(reading)
	if r := k.server.Load(); r != nil {
		last = r
	}
	s, err := readServer(ctx, conn, last.server, k.Settings().Files.Cert == "")
	if err != nil {
		return fmt.Errorf("read PostgreSQL's settings for TLS: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.server.Load(); r == nil || r.began.Before(began) {
		k.server.Store(&reading{s, began})
	}
	return nil
}

// Access returns the settings for a new connection. It is cheap: the files and the server are read by Access.Secure.
func (k *Keeper) Access() hba.Access {
	access, arrived := k.Settings().Access, time.Now()
	access.ServerKnown = k.server.Load() != nil
	access.Secure = func(use func(hba.Query) error) hba.TLS {
		err := use(func(ctx context.Context, conn *pgx.Conn) error {
			if r := k.server.Load(); r != nil && r.began.After(arrived) { // a concurrent login has asked
				return nil
			}
			return k.Follow(ctx, conn)
		})
		now := k.resolve().TLS
		now.Stale = err
		return now
	}
	return access
}

// resolved is the TLS of the moment, and the state of its files.
type resolved struct {
	hba.TLS
	certificates []overview.Certificate
}

const (
	hintOwnFile    = "Replace the file. mtmd loads it by itself."
	hintServerFile = "Replace PostgreSQL's file, or give the gateway its own with client_tls_cert, client_tls_key and client_tls_ca."
	hintList       = "Replace the file. Clients with certificates are refused unless each of their authorities has a current list."
)

func (k *Keeper) resolve() (r resolved) {
	s := new(server)
	if read := k.server.Load(); read != nil {
		s, r.ServerKnown = read.server, true
	}
	r.ServerHasTLS, r.OnlyTLS13, r.OnlyAEAD = s.on, s.onlyTLS13, s.ownCiphers
	own := k.Settings().Files
	if own.Cert != "" {
		r.show(&k.pair, cert.ReadFile, own, "client_tls_cert", hintOwnFile)
	} else if s.on {
		r.show(&k.serverPair, s.read, s.files, "ssl_cert_file", hintServerFile)
	}
	if r.Certificate == nil {
		r.Certificate = k.node()
	}
	ofServer := r.authorities(&k.serverCA, s.read, s.files.CA, "ssl_ca_file", hintServerFile)
	ofGateway := r.authorities(&k.ca, cert.ReadFile, own.CA, "client_tls_ca", hintOwnFile)
	if own.CA == "" {
		ofGateway = ofServer
	}
	if ofGateway != nil {
		r.ClientCAs = ofGateway.Pool
	}
	if s.listFile != "" || s.listDir != "" {
		r.Revocation = &cert.Revocation{Server: ofServer, Gateway: ofGateway, Unreadable: s.files.CA != "" && ofServer == nil}
		k.addLists(&r, s)
	}
	return r
}

func (r *resolved) show(kept *cert.Renewable[tls.Certificate], read cert.Reader, files cert.Files, setting, hint string) {
	pair, err := kept.Renew(read, cert.LoadPair, files.Cert, files.Key)
	state := overview.Certificate{What: "the certificate in " + setting, Hint: hint, Refused: err}
	if pair != nil {
		r.Certificate, state.End = pair, cert.ChainEnd(pair, nil)
	}
	r.certificates = append(r.certificates, state)
}

func (r *resolved) authorities(kept *cert.Renewable[cert.Authorities], read cert.Reader, path, setting, hint string) *cert.Authorities {
	if path == "" {
		return nil
	}
	found, err := kept.Renew(read, cert.LoadAuthorities, path)
	state := overview.Certificate{What: "the last authority in " + setting, Hint: hint, Refused: err}
	if found != nil {
		state.End = found.End
	}
	r.certificates = append(r.certificates, state)
	return found
}

func (k *Keeper) addLists(r *resolved, s *server) {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.lists
	k.lists = map[string]*cert.Renewable[cert.Lists]{}
	for _, path := range s.lists {
		k.lists[path] = cmp.Or(before[path], new(cert.Renewable[cert.Lists]))
		file, err := k.lists[path].Renew(s.read, cert.LoadLists, path)
		if err != nil {
			r.certificates = append(r.certificates, overview.Certificate{What: "a revocation list", Hint: hintList, Refused: err})
		}
		if file == nil {
			r.Revocation.Unreadable = true
		} else {
			r.Revocation.Files = append(r.Revocation.Files, file)
		}
	}
}

// Problems names the files that were refused, and the certificates that expire soon. It does not wait for the server.
func (k *Keeper) Problems() (all []overview.Warning) {
	r, now := k.resolve(), time.Now()
	for _, c := range r.certificates {
		all = append(all, c.Warnings(now)...)
	}
	rules := k.Settings().Access.Rules
	if i := slices.IndexFunc(rules, func(rule hba.Rule) bool { return rule.Cert != hba.NoCert }); i >= 0 && r.ServerKnown && r.ClientCAs == nil {
		all = append(all, causeNoAuthority.New(
			fmt.Sprintf("line %d of hba_file demands a client certificate, but the gateway trusts no authority", rules[i].Line), "Set client_tls_ca."))
	}
	return all
}

var causeNoAuthority = overview.DeclareCause(overview.Declaration{
	Cause: "no_client_authority", Page: "access.md#client-certificates",
	Excerpt: `"the gateway trusts no authority"`,
	Meaning: "A rule in `hba_file` demands a client certificate, and neither `client_tls_ca` nor PostgreSQL's `ssl_ca_file` names an authority. " +
		"The rule's clients are refused.",
	Remedy: "Set `client_tls_ca`, and reload `mtmd`.",
})
