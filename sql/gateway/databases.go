package gateway

import (
	"context"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
	"mtm/sql/gateway/internal/feature/database"
	"mtm/sql/gateway/internal/feature/rowlock"
	"mtm/sql/gateway/internal/login"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/relay"
	"mtm/sql/statement"
)

// DatabaseCommand is a client's CREATE, DROP or ALTER DATABASE.
type DatabaseCommand database.Command

// Databases knows the replicated databases beside Config.Database.
type Databases interface {
	// Find gives the database of that name; nil: it is not replicated. It waits while the database is being changed.
	Find(ctx context.Context, name string) (*Database, *mtm.Error)
	// Enter follows the login of process pid, and fails unless that is in what Find has given. leave ends the session.
	Enter(ctx context.Context, found *Database, name string, pid int32) (leave func(), _ *mtm.Error)
	// Names lists them, in the server's encoding.
	Names(ctx context.Context) ([]string, *mtm.Error)
	// Concerns reports, cheaply, whether Run may take any command.
	Concerns() bool
	// Run runs a command on all nodes, or returns false if it is this node's own matter. An error with SQLSTATE 00000 is a notice.
	Run(context.Context, DatabaseCommand) (taken bool, _ *mtm.Error)
}

// SetDatabases must be called before Run. Without it only Config.Database is replicated.
func (s *Server) SetDatabases(all Databases) { s.databases = all }

// Database is what the sessions of one replicated database share.
type Database struct{ served }

type served struct {
	conf    Config
	catalog *catalog.Cache
	lookups *own.Conn
	signals *own.Conn // holds the advisory locks that sessions look or wait for
	busy    *rowlock.Busy
	audit   Audit        // nil: nobody checks
	founder Founder      // nil: none
	large   LargeObjects // nil: they are not sent
}

func newServed(conf Config) served {
	conf.defaults()
	if conf.Ending == nil {
		conf.Ending = func() {}
	}
	lookups := own.New(conf.Connect)
	return served{conf: conf, busy: &rowlock.Busy{}, lookups: lookups, signals: own.New(conf.Connect), catalog: catalog.NewCache(lookups, conf.Catalog, conf.CatalogLog, conf.Log)}
}

// NewDatabase makes one for Databases.Find. What conf says about listening and logins does not count.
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

// findDatabase has l look for its database among the others. The result gives what it has found; nil: none of them.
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

// enter admits a client that PostgreSQL has authenticated to its database.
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

// roleOwner is Databases whose Run also takes the statements of a restore.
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

// stoppedRestore ends a session whose restore must not go on.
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

// protected is what a session of a database that is not replicated must leave alone.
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
