package gateway

import (
	"context"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/statement"
)

// DatabaseCommand is a client's CREATE, DROP or ALTER DATABASE.
type DatabaseCommand database.Command

// Databases manages the replicated databases other than Config.Database.
type Databases interface {
	// Find returns the named database, or nil if it is not replicated. Find waits while the database is being changed.
	Find(ctx context.Context, name string) (*Database, *mtm.Error)
	// Enter is called after the PostgreSQL process pid has logged in to the database name. It fails unless the process is in the very database that
	// was looked up before the login (found, the result of Find). The caller calls leave when the session ends.
	Enter(ctx context.Context, found *Database, name string, pid int32) (leave func(), _ *mtm.Error)
	// Names lists the replicated databases, in the server's encoding.
	Names(ctx context.Context) ([]string, *mtm.Error)
	// Concerns reports, cheaply, whether a CREATE, DROP or ALTER DATABASE might have to run on all nodes. It is false if only the main database is
	// replicated, and new databases are not replicated automatically.
	Concerns() bool
	// Run executes a command on all nodes, or returns false if the command concerns only this node. An error with SQLSTATE 00000 is a notice.
	Run(context.Context, DatabaseCommand) (taken bool, _ *mtm.Error)
}

// SetDatabases sets the manager of the other replicated databases, and must be called before Run. Without it only Config.Database is replicated.
func (s *Server) SetDatabases(all Databases) {
	s.databases = all
	if idle, ok := all.(shedder); ok {
		s.gate.Shed = idle.Shed
	}
}

// shedder is an optional interface of the manager of replicated databases, by which mtmd's sessions in idle databases give way to clients.
type shedder interface{ Shed(sessions int) int }

// Database is what the sessions of one replicated database share.
type Database struct{ served }

type served struct {
	conf    Config
	catalog *catalog.Cache
	lookups *own.Conn
	// signals is a separate connection to PostgreSQL that holds advisory locks as signals to clients' backends: a backend polls for such a lock to
	// learn the answer to its cluster-wide lock request, or blocks on one while its session waits in the gateway.
	signals  *own.Conn
	occupier *advisory.Occupier
	busy     *rowlock.Busy
	// audit checks a transaction that is about to commit on this node alone. It refuses writes to system catalogs that would make the nodes differ,
	// and reports whether there are changes to replicate after all. It is nil if catalog writes are not checked.
	audit Audit
	// founder creates a cluster when a client calls mtm.init_cluster(). The function is not installed yet then, so the gateway recognizes the call in
	// the query text. If founder is nil, such a query goes to PostgreSQL unchanged.
	founder Founder
	large   LargeObjects // nil if large objects are not replicated
}

func newServed(conf Config) served {
	conf.defaults()
	if conf.Ending == nil {
		conf.Ending = func() {}
	}
	lookups, signals := own.New(conf.Connect), own.New(conf.Connect)
	return served{
		conf: conf, busy: &rowlock.Busy{}, lookups: lookups, signals: signals, occupier: &advisory.Occupier{Conn: signals},
		catalog: catalog.NewCache(lookups, conf.Catalog, conf.CatalogLog, conf.Log),
	}
}

// NewDatabase creates a Database for Databases.Find to return. The fields of conf that concern listening and logins are ignored.
func NewDatabase(conf Config, audit Audit, large LargeObjects) *Database {
	db := &Database{newServed(conf)}
	db.audit, db.large = audit, large
	return db
}

// Vacate ends the gateway's own connections to the database, which has no sessions. They are opened again on demand.
func (db *Database) Vacate() { db.vacate() }

func (db *served) vacate() {
	db.lookups.Close()
	db.signals.Close()
}

// findDatabase lets the login l look up its database among the replicated databases other than Config.Database. After l.Admit, found returns
// that database, or nil if the client asked for none of them.
func (s *Server) findDatabase(l *login.Login) (found func() *Database) {
	var db *Database
	if s.databases != nil {
		l.Find = func(ctx context.Context, name string) (*login.Place, *mtm.Error) {
			var e *mtm.Error
			if db, e = s.databases.Find(ctx, name); db == nil {
				return nil, e
			}
			return &login.Place{Own: db.lookups, Uninstalled: db.catalog.Uninstalled}, nil
		}
		l.Behind = func() *mtm.Error {
			if !s.databases.Concerns() {
				return nil
			}
			return s.conf.Commits.Refused()
		}
	}
	return func() *Database { return db }
}

// enter admits a client that PostgreSQL has authenticated to its database, and returns the state that the database's sessions share.
func (s *Server) enter(ctx context.Context, l *login.Login, found *Database) (in *served, leave func(), e *mtm.Error) {
	in, leave = &s.served, func() {}
	if found != nil {
		in = &found.served
	}
	if s.databases != nil && (found != nil || l.Mode == login.OtherDatabase) {
		leave, e = s.databases.Enter(ctx, found, l.Database(), l.Key.PID)
	}
	return in, leave, e
}

// roleOwner is an optional interface of the manager of replicated databases, which enables the restore of dumps on all nodes. OwnsRole reports
// whether mtm itself depends on the named PostgreSQL role, which a dump must then not drop or alter.
type roleOwner interface{ OwnsRole(name string) bool }

func (f *features) databaseFeature() database.Feature {
	srv := f.d.srv
	feature := database.Feature{
		Concerns: func() bool { return srv.databases.Concerns() },
		Run: func(ctx context.Context, c database.Command) (bool, *mtm.Error) {
			taken, e := srv.databases.Run(ctx, DatabaseCommand(c))
			f.stopped.Store(c.Stops(login.ClipName(srv.conf.Database), e))
			return taken, e
		},
	}
	if owner, ok := srv.databases.(roleOwner); ok {
		feature.OwnsRole = owner.OwnsRole
	}
	return feature
}

// stoppedRestore returns the error that ends the session if a dump's DROP DATABASE of the main database has failed, and otherwise nil. The rest of
// the restore would add its rows to the old ones. (The main database holds the cluster's state, so that DROP only empties it.)
func (f *features) stoppedRestore() *mtm.Error {
	if f.stopped.Load() {
		return database.ErrStopped
	}
	return nil
}

var errCreateHere = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "a replicated database cannot be created, dropped or renamed from one that is not replicated",
	Hint: "Connect to a replicated database. mtmctl databases lists them.",
}

// protected describes the replicated databases, which a session of an unreplicated database must not drop, rename or close to connections
// (ALLOW_CONNECTIONS false).
func (s *Server) protected(ctx context.Context) relay.Protected {
	p := relay.Protected{Home: s.conf.Database}
	if s.databases == nil {
		return p
	}
	if _, ok := s.databases.(roleOwner); ok {
		p.Restore = func(ctx context.Context, c database.Command) (bool, *mtm.Error) {
			return s.databases.Run(ctx, DatabaseCommand(c))
		}
	}
	p.Others = func(text string) ([]string, *mtm.Error) {
		if !s.databases.Concerns() {
			return nil, nil
		}
		if parsed, found := statement.ParseDatabaseCommand(text); found && parsed.Name != login.ClipName(s.conf.Database) {
			if _, e := s.databases.Run(ctx, DatabaseCommand{DatabaseCommand: parsed, Refusal: errCreateHere}); e != nil {
				return nil, e
			}
		}
		return s.databases.Names(ctx)
	}
	return p
}
