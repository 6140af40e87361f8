package admin

import (
	"context"
	"strconv"

	"google.golang.org/grpc/metadata"

	"mtm/internal/mtm"
)

// DatabaseState says whether a database is replicated.
type DatabaseState string

// The values of DatabaseState.
const (
	Replicated   DatabaseState = "replicated"
	Excluded     DatabaseState = "excluded"     // it is local on purpose
	Unreplicated DatabaseState = "unreplicated" // it is local, and a write through a gateway gets a warning
)

// Database is an element of the answer to the method "databases".
type Database struct {
	Name  string        `json:"name"`
	State DatabaseState `json:"state"`

	ID mtm.DatabaseID `json:"id,omitempty,string"` // of a replicated one beside the home
}

// Exclusion is the request of the method "exclude_database".
type Exclusion struct {
	Name   string `json:"name"`
	Undo   bool   `json:"undo"`
	DryRun bool   `json:"dry_run"`
}

// Addition is the request of the method "add_database".
type Addition struct {
	Name   string `json:"name"`
	DryRun bool   `json:"dry_run"`
}

// Added is the answer to "add_database".
type Added struct {
	Empty bool `json:"empty"` // it has no objects

	Warning string `json:"warning,omitempty"`
}

// databaseKey is the metadata of a call that is about another database than the home.
const databaseKey = "mtm-database"

// In makes the next calls of c be about that database. None may be under way.
func In(c *Conn, id mtm.DatabaseID) *Conn {
	if c != nil {
		c.database = id
	}
	return c
}

// aboutDatabase adds that metadata.
type aboutDatabase struct{ c *Conn }

func (aboutDatabase) RequireTransportSecurity() bool { return false }

func (a aboutDatabase) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	if a.c.database == mtm.HomeDatabase {
		return nil, nil
	}
	return map[string]string{databaseKey: strconv.FormatUint(uint64(a.c.database), 10)}, nil
}

// DatabaseOf is the one that a call is about, given its context on the server.
func DatabaseOf(ctx context.Context) (mtm.DatabaseID, error) {
	values := metadata.ValueFromIncomingContext(ctx, databaseKey)
	if len(values) == 0 {
		return mtm.HomeDatabase, nil
	}
	id, err := strconv.ParseUint(values[0], 10, 63)
	return mtm.DatabaseID(id), err
}
