package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm"
)

// Databases knows the replicated databases beside the one of Config.DSN, which is their home.
type Databases interface {
	// Any reports, cheaply, whether there may be one.
	Any() bool
	// Locate points conf at a database, and makes a connection to any other fail. ErrNoDatabase: it is not there.
	Locate(ctx context.Context, id mtm.DatabaseID, conf *pgconn.Config) error
	// Since is where in the WAL its replication began.
	Since(ctx context.Context, id mtm.DatabaseID) (mtm.LSN, error)
	// Refusal says, cheaply, why no transaction may be applied to it now; nil: one may.
	Refusal(id mtm.DatabaseID) *mtm.Error
	// Arrange does the part of an order that no transaction can contain. It may be repeated. done follows the attempt to apply the rest.
	Arrange(ctx context.Context, gid mtm.GID, order string) (done func(), err error)
	// Undisturbed fails if what Arrange has done is outdated by the time at which the rest has its locks.
	Undisturbed(order string) error
}

// ErrNoDatabase is in the error of a connection to a database that was dropped, or is not created yet.
var ErrNoDatabase = errors.New("no such replicated database")

// In is c for another database of the node. c has its defaults.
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

// recoveredPrefix begins a RecoveredName.
const recoveredPrefix = "mtm-recovered-"

// RecoveredName is that under which recovery prepares the part of a database in the batch that ends with position at.
func RecoveredName(at uint64, id mtm.DatabaseID) string {
	return fmt.Sprintf("%s%d-%d", recoveredPrefix, at, id)
}

// ParseRecoveredName reads what RecoveredName wrote.
func ParseRecoveredName(name string) (at uint64, id mtm.DatabaseID, ok bool) {
	first, second, _ := strings.Cut(strings.TrimPrefix(name, recoveredPrefix), "-")
	at, _ = strconv.ParseUint(first, 10, 64)
	number, _ := strconv.ParseUint(second, 10, 64)
	id = mtm.DatabaseID(number)
	return at, id, name == RecoveredName(at, id)
}

// OthersOrigin is the replication origin that recovery uses in the other databases, in one at a time.
func (c Config) OthersOrigin() string { return c.RecoverOrigin + "_others" }
