// Package selfcheck confirms that an error is the fault of this node's PostgreSQL.
//
// An error alone proves nothing. A user's function can raise any SQLSTATE, and can provoke real storage errors on an index that its
// transaction builds. So an error only says where to look. The check runs in a new session, runs no user's code, reads only permanent
// objects, and leaves nothing behind.
package selfcheck

import (
	"context"
	_ "embed"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// Limit bounds a check. One that takes longer confirms nothing: a server that hangs is found by its latency.
const Limit = 2 * time.Second

// Suspicion says what to check. The zero value is the room for one more transaction: a session, locks, and a place to prepare it.
type Suspicion struct {
	file  string // of a relation, in the data directory
	block string // its number, or empty
}

// These find a file that is not a temporary table's, and a block, in a message of any language.
var (
	filePattern  = regexp.MustCompile(`(?:base|pg_tblspc/\d+/PG_\w+)/\d+/\d+(?:_[a-z]+)?(?:\.\d+)?`)
	blockPattern = regexp.MustCompile(`\d{1,10}`)
)

// blockCodes are those of the storage errors whose first number is a block.
var blockCodes = []string{"XX001", "58030", "58P01"}

// Suspect gives what to check after err.
func Suspect(err error) (s Suspicion) {
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is || pg.File != "md.c" && pg.File != "bufmgr.c" { // no function can choose the source file
		return s
	}
	if s.file = filePattern.FindString(pg.Message); s.file != "" && slices.Contains(blockCodes, pg.Code) {
		s.block = blockPattern.FindString(strings.Replace(pg.Message, s.file, "", 1))
	}
	return s
}

// IsFile reports whether a file is suspected.
func (s Suspicion) IsFile() bool { return s.file != "" }

var (
	//go:embed room.sql
	roomSQL string
	//go:embed file.sql
	fileSQL string
)

// beginSQL bounds the memory and the waits of the check.
const beginSQL = `BEGIN; SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL temp_buffers = 100; SET LOCAL work_mem = '1MB';
	SET LOCAL lock_timeout = '250ms'; SET LOCAL session_replication_role = replica; SET LOCAL statement_timeout = `

// Check returns the fault that it finds, or nil. connect opens a session by pgpool.Open, in the database where the error arose.
func (s Suspicion) Check(ctx context.Context, connect func(context.Context) (*pgconn.PgConn, error)) error {
	ctx, cancel := context.WithTimeout(ctx, Limit)
	defer cancel()
	conn, err := connect(ctx)
	if err == nil {
		defer func() { _ = conn.Close(ctx) }() // which rolls back
		if err = conn.Exec(ctx, beginSQL+strconv.FormatInt(Limit.Milliseconds(), 10)).Close(); err == nil {
			err = conn.Exec(ctx, s.sql()).Close()
		}
	}
	if ctx.Err() != nil || !isFault(err) {
		return nil
	}
	return err
}

// sql can embed the file and the block, because their patterns match no quote.
func (s Suspicion) sql() string {
	if !s.IsFile() {
		return roomSQL
	}
	return strings.NewReplacer(":file", s.file, ":block", s.block).Replace(fileSQL)
}

// isFault reports whether the check has failed on the connection, a resource or a file. Any other failure, as for a lock, confirms nothing.
func isFault(err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is {
		return err != nil
	}
	return slices.Contains([]string{"md.c", "genfile.c", "tablespace.c"}, pg.File) ||
		slices.ContainsFunc([]string{"53", "57P", "58", "XX001", "XX002"}, func(class string) bool { return strings.HasPrefix(pg.Code, class) })
}
