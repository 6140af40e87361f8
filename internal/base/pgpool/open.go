package pgpool

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Limits are those that a DBA sets for clients. Open turns them off, unless the configuration names them.
var Limits = []string{"statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "idle_session_timeout"}

// limitOf17 is another. Earlier versions refuse a session that names it.
const limitOf17 = "transaction_timeout"

// loginTriggers is the setting, from 17 on, by which Open keeps login event triggers from firing: what they write would be on this node only,
// and one that fails would lock mtmd out.
const loginTriggers = "event_triggers"

// EventTriggersOn lets event triggers fire in a session of Open. It must follow RESET ALL.
const EventTriggersOn = "SELECT pg_catalog.set_config('event_triggers', 'on', false) WHERE pg_catalog.current_setting('event_triggers', true) IS NOT NULL"

// plain has the settings by which the owner of a database could otherwise take a session's rights, keep it from starting or lasting, or spoil its plans or texts.
// The scenario TestEveryDatabase tries the extremes of all that the server knows.
var plain = map[string]string{
	"role": "none", "local_preload_libraries": "", "exit_on_error": "off", "wal_sender_timeout": "60s", "tcp_user_timeout": "0",
	"jit": "off", "enable_indexscan": "on", "enable_tidscan": "on", "enable_nestloop": "on", "standard_conforming_strings": "on",
}

// server is what connecting to one has taught: an attempt in vain costs it a process.
type server struct {
	before17 bool
	plain    bool // it speaks no TLS
}

var (
	servers sync.Map // of server, by host and port
	pools   sync.Map // of *places, by host, port and database
)

// opening is held while a session of mtm's own begins: each takes 10 to 40 ms of a processor, and a dozen at once, as when a daemon starts,
// would keep all else on the machine from theirs. Apply workers are hired one after the other anyway.
var opening = make(chan struct{}, 1)

// openingLimit is how long one waits for the others.
const openingLimit = 250 * time.Millisecond

func inLine(u Use) (done func()) {
	if u.id == Apply.id {
		return func() {}
	}
	limit := time.NewTimer(openingLimit)
	defer limit.Stop()
	select {
	case opening <- struct{}{}:
		return func() { <-opening }
	case <-limit.C:
		return func() {}
	}
}

// Open opens a session for u by connect, which uses conf and may be called twice. It waits up to ten seconds for a place.
func Open[C any](ctx context.Context, u Use, conf *pgconn.Config, connect func() (C, error)) (c C, err error) {
	stored, _ := pools.LoadOrStore(address(conf)+"/"+conf.Database, &places{})
	pool := stored.(*places)
	place, err := pool.take(ctx, u)
	if err != nil {
		return c, err
	}
	defer inLine(u)()
	var closed <-chan struct{}
	after := conf.AfterConnect
	conf.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		closed = conn.CleanupDone()
		noteOwn(conn)
		_, secure := conn.Conn().(*tls.Conn)
		learn(conf, func(s *server) { s.plain = !secure })
		if _, off := conf.RuntimeParams[loginTriggers]; off {
			if _, err := conn.Exec(ctx, EventTriggersOn).ReadAll(); err != nil {
				return err
			}
		}
		if after == nil {
			return nil
		}
		return after(ctx, conn)
	}
	if u.App != "" {
		conf.RuntimeParams["application_name"] = u.App
	}
	conf.RuntimeParams["session_replication_role"] = "replica"
	if !knownOf(conf).before17 {
		conf.RuntimeParams[loginTriggers] = "off"
	}
	if c, err = Shielded(conf, connect); err != nil {
		closed = nil
	}
	pool.keep(place, closed)
	return c, err
}

// Shield adds to the parameters of a session what keeps the settings for clients from it, in all versions of PostgreSQL.
func Shield(params map[string]string) {
	for _, name := range Limits {
		if _, set := params[name]; !set {
			params[name] = "0"
		}
	}
	maps.Copy(params, plain)
}

// Shielded opens a session by connect, which uses conf and may be called twice. It sheds the limits that a DBA sets for clients: mtm's
// own work takes as long as it needs. Any role may do that.
func Shielded[C any](conf *pgconn.Config, connect func() (C, error)) (C, error) {
	Shield(conf.RuntimeParams)
	known := knownOf(conf)
	if known.plain {
		plainFirst(conf)
	}
	if !known.before17 {
		conf.RuntimeParams[limitOf17] = "0"
	}
	c, err := connect()
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "42704" {
		delete(conf.RuntimeParams, limitOf17)
		delete(conf.RuntimeParams, loginTriggers)
		if c, err = connect(); err == nil {
			learn(conf, func(s *server) { s.before17 = true })
		}
	}
	return c, err
}

func address(conf *pgconn.Config) string {
	return net.JoinHostPort(conf.Host, strconv.Itoa(int(conf.Port)))
}

func knownOf(conf *pgconn.Config) server {
	stored, _ := servers.Load(address(conf))
	known, _ := stored.(server)
	return known
}

// learn changes what is known of a server. Of two lessons at once one may be lost, and is learned again.
func learn(conf *pgconn.Config, change func(*server)) {
	known := knownOf(conf)
	change(&known)
	servers.Store(address(conf), known)
}

// plainFirst is sslmode "allow" instead of "prefer"; any other stays.
func plainFirst(conf *pgconn.Config) {
	if len(conf.Fallbacks) == 0 {
		return
	}
	if f := conf.Fallbacks[0]; f.Host == conf.Host && f.Port == conf.Port && f.TLSConfig == nil {
		conf.TLSConfig, f.TLSConfig = nil, conf.TLSConfig
	}
}
