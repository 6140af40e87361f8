// Package damage tells from the error of a read whether the data that PostgreSQL has read is damaged.
package damage

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// Evidence is how much an error says about the data.
type Evidence int

// The degrees, in rising order.
const (
	None Evidence = iota
	// Possible is an error that garbled data causes, but also a user's function or an unusual value. It counts only if no user's code
	// ran, and another node can make the same read.
	Possible
	// Certain is PostgreSQL's own report of a damaged page or file.
	Certain
)

// These begin the names of the source files of PostgreSQL that read tables and indexes. No function can choose its error's file.
var (
	// methodFiles interpret pages, so an internal error there says that a page makes no sense.
	methodFiles = []string{"heap", "toast", "detoast.c", "nbt", "verify_nbtree.c", "hash", "gin", "gist", "spg", "brin"}
	// diskFiles also raise internal errors for the lack of a resource.
	diskFiles = []string{"md.c", "bufmgr.c", "slru.c"}
)

// Of gives the evidence in err, and PostgreSQL's message.
func Of(err error) (Evidence, string) {
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is || pg.SeverityUnlocalized == "FATAL" {
		return None, ""
	}
	switch {
	case hasPrefix(pg.Code, []string{"XX001", "XX002", "58P01", "58030"}) && hasPrefix(pg.File, slices.Concat(methodFiles, diskFiles)),
		pg.Code == "XX000" && hasPrefix(pg.File, methodFiles):
		return Certain, pg.Message
	case hasPrefix(pg.Code, []string{"XX", "58", "22", "54"}):
		return Possible, pg.Message
	}
	return None, ""
}

// CorruptIndex gives the message of err, and whether that is PostgreSQL's own report of a corrupt index.
func CorruptIndex(err error) (message string, is bool) {
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is || pg.Code != "XX002" || !hasPrefix(pg.File, methodFiles) {
		return "", false
	}
	return pg.Message, true
}

func hasPrefix(text string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}
