package logrep

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

// Databases manages the replicated databases other than the main database, which Config.DSN names.
type Databases interface {
	// Any reports, cheaply, whether there may be a replicated database besides the main one.
	Any() bool
	// Locate changes conf to connect to database id, and makes the connection fail if it reaches another one. It returns ErrNoDatabase
	// if the database does not exist.
	Locate(ctx context.Context, id mtm.DatabaseID, conf *pgconn.Config) error
	// Since returns the WAL position at which the replication of database id began.
	Since(ctx context.Context, id mtm.DatabaseID) (mtm.LSN, error)
	// Refusal returns a conflict error while database id is being dropped, so that no transaction is applied to it, and otherwise nil. It is cheap.
	Refusal(id mtm.DatabaseID) *mtm.Error
	// Arrange does the work of a replicated CREATE, RENAME or DROP of a database that cannot run in a transaction, such as copying the template.
	// order is the command's description, as JSON. Arrange may be repeated. The caller must call done after it has tried to apply the replicated
	// transaction gid, which does the rest.
	Arrange(ctx context.Context, gid mtm.GID, order string) (done func(), err error)
	// Undisturbed fails if the template of a replicated CREATE DATABASE was used since its copy began, so that the copy may be outdated. Copying
	// cannot run in a transaction, so Undisturbed is called later, once the command's transaction holds its locks. order is the command as JSON.
	Undisturbed(order string) error
}

// ErrNoDatabase is wrapped in the error for a connection to a replicated database that was dropped, or is not created yet.
var ErrNoDatabase = errors.New("no such replicated database")

// In returns a copy of c for the node's database id.
func (c Config) In(id mtm.DatabaseID) Config {
	c.Database, c.Catalog = id, c.Catalog.In(id)
	return c
}

// Several reports whether the node may replicate more than one database.
func (c Config) Several() bool { return c.Databases != nil && c.Databases.Any() }

func (c Config) locate(ctx context.Context, conf *pgconn.Config) error {
	switch {
	case c.Database == mtm.HomeDatabase:
		return nil
	case c.Databases == nil:
		return ErrNoDatabase
	}
	return c.Databases.Locate(ctx, c.Database, conf)
}

// OthersOrigin returns the name of the replication origin that recovery uses outside the main database, in one database at a time.
func (c Config) OthersOrigin() string { return c.RecoverOrigin + "_others" }
