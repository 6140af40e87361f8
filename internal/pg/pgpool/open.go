package pgpool

import (
	"context"
	"crypto/tls"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// server is what connecting to one has taught: an attempt in vain costs it a process.
type server struct {
	version string
	lacks   int  // how many entries of newer
	plain   bool // it speaks no TLS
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

// Open opens a superuser's session for u by connect, which uses conf and may be called several times. It waits up to ten seconds for a place.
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
		learn(conf, func(s *server) {
			version := conn.ParameterStatus("server_version")
			if s.version != "" && s.version != version { // it was upgraded
				s.lacks = 0
			}
			s.plain, s.version = !secure, version
		})
		if after == nil {
			return nil
		}
		return after(ctx, conn)
	}
	if u.App != "" {
		conf.RuntimeParams["application_name"] = u.App
	}
	if c, err = asSuperuser(conf, connect); err != nil {
		closed = nil
	}
	pool.keep(place, closed)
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
