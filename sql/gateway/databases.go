package gateway

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature/advisory"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/statement"
)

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
	Run(context.Context, api.DatabaseCommand) (taken bool, _ *mtm.Error)
	// Shed ends up to so many of mtmd's sessions in idle databases, to make way for clients, and returns how many.
	Shed(sessions int) int
	// OwnsRole reports whether mtm itself depends on the named PostgreSQL role, which a dump must then not drop or alter.
	OwnsRole(name string) bool
}

// Database is what the sessions of one replicated database share.
type Database struct{ served }

type served struct {
	conf    DatabaseConfig
	catalog *catalog.Cache
	lookups *own.Conn
	// signals is a separate connection to PostgreSQL that holds advisory locks as signals to clients' backends: a backend polls for such a lock to
	// learn the answer to its cluster-wide lock request, or blocks on one while its session waits in the gateway.
	signals  *own.Conn
	occupier *advisory.Occupier
	busy     *rowlock.Busy
}

func newServed(conf DatabaseConfig) served {
	lookups, signals := own.New(conf.Connect), own.New(conf.Connect)
	return served{
		conf: conf, busy: &rowlock.Busy{}, lookups: lookups, signals: signals, occupier: &advisory.Occupier{Conn: signals},
		catalog: catalog.NewCache(lookups, conf.Catalog, conf.CatalogLog, conf.Log),
	}
}

// NewDatabase creates a Database for Databases.Find to return.
func NewDatabase(conf DatabaseConfig) (*Database, error) {
	if err := requireFields(conf); err != nil {
		return nil, err
	}
	return &Database{newServed(conf)}, nil
}

func (db *served) place() *login.Place {
	return &login.Place{Own: db.lookups, NoteSchema: db.catalog.NoteSchema}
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
	l.Find = func(ctx context.Context, name string) (*login.Place, *mtm.Error) {
		var e *mtm.Error
		if db, e = s.conf.Databases.Find(ctx, name); db == nil {
			return nil, e
		}
		return db.place(), nil
	}
	return func() *Database { return db }
}

// behind implements login.Gate.Behind.
func (s *Server) behind() *mtm.Error {
	if !s.conf.Databases.Concerns() {
		return nil
	}
	return s.conf.Commits.Refused()
}

// enter admits a client that PostgreSQL has authenticated to its database, and returns the state that the database's sessions share.
func (s *Server) enter(ctx context.Context, l *login.Login, found *Database) (in *served, leave func(), e *mtm.Error) {
	in, leave = &s.main, func() {}
	if found != nil {
		in = &found.served
	}
	if found != nil || l.Mode == login.OtherDatabase {
		leave, e = s.conf.Databases.Enter(ctx, found, l.Database(), l.Key.PID)
	}
	return in, leave, e
}

func (f *features) databaseFeature() database.Feature {
	srv := f.d.srv
	return database.Feature{
		Concerns: srv.conf.Databases.Concerns, OwnsRole: srv.conf.Databases.OwnsRole,
		Run: func(ctx context.Context, c api.DatabaseCommand) (bool, *mtm.Error) {
			taken, e := srv.conf.Databases.Run(ctx, c)
			f.stopped.Store(database.Stops(c, login.ClipName(srv.conf.Database), e))
			return taken, e
		},
	}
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
	Code: mtm.CodeNotSupported, Msg: "a replicated database cannot be created, dropped or renamed in this way from one that is not replicated",
	Hint: "Send the statement by itself, outside a transaction block and by the simple query protocol, or connect to a replicated database.",
}

// protected describes the replicated databases, which a session of an unreplicated database must not drop, rename or close to connections
// (ALLOW_CONNECTIONS false).
func (s *Server) protected(ctx context.Context) relay.Protected {
	p := relay.Protected{Home: s.conf.Database, InCluster: func() bool { return !s.conf.Founder.Clusterless() }}
	p.Concerns, p.Run = s.conf.Databases.Concerns, s.conf.Databases.Run
	p.Others = func(text string) ([]string, *mtm.Error) {
		if !s.conf.Databases.Concerns() {
			return nil, nil
		}
		if parsed, found := statement.ParseDatabaseCommand(text); found && parsed.Name != login.ClipName(s.conf.Database) {
			if _, e := s.conf.Databases.Run(ctx, api.DatabaseCommand{DatabaseCommand: parsed, Refusal: errCreateHere}); e != nil {
				return nil, e
			}
		}
		return s.conf.Databases.Names(ctx)
	}
	return p
}
