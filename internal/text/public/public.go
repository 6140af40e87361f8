// Package public words an error for readers who may lack rights on the data: in warnings, events, the status page, and errors for other
// roles. The full error belongs in the log, and with the client that caused it.
//
// Text shows only what this package lists:
//   - Of an error of PostgreSQL, the SQLSTATE with its condition name, and the table and constraint. The message is shown only if it comes
//     from a part of PostgreSQL that never quotes a value.
//   - Of an *mtm.Error, its field Public, or else the SQLSTATE.
//   - The words of mtm's own errors, and of those of the operating system, the network and TLS.
//
// To put words of your own into a warning, wrap the cause with %w, and report the result to a retry.Task or log it in an event:
//
//	fmt.Errorf("function %s of index %s fails: %w", quotedFunction, quotedIndex, err)
//
// Such words are public. They may hold fixed text, numbers and the names of objects. They must never hold a value, a key, the text of a
// statement, or a field of another error. Words that contain "(SQLSTATE " are taken for an error that has lost its type, as by %v or gRPC, and
// only the SQLSTATE is shown. An error type that knows better unwraps to a Worded.
package public

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/mtm"
)

// Worded is an error with a public text of its own.
type Worded struct {
	Err    error
	Public func() string // calls Text for the causes that it names
}

func (w *Worded) Error() string { return w.Err.Error() }
func (w *Worded) Unwrap() error { return w.Err }

// Text is what anybody may read of err, in one line.
func Text(err error) string {
	switch e := err.(type) { //nolint:errorlint // each link of the chain is judged by itself
	case *Worded:
		return oneLine(e.Public())
	case *pgconn.PgError:
		return postgresText(e)
	case *mtm.Error:
		if e.Public != "" {
			return oneLine(e.Public)
		} else if e.Err != nil {
			return condition(e.Code) + ": " + Text(e.Err)
		}
		return condition(e.Code)
	}
	if !trustedType(err) {
		return fmt.Sprintf("an error of type %T", err)
	}
	return wrapperText(err)
}

// Mark declares that the message and the detail of e, an error of mtm's own, are public. It returns e.
func Mark(e *mtm.Error) *mtm.Error {
	e.Public = strings.TrimSuffix(e.Msg+": "+e.Detail, ": ")
	return e
}

// Hides reports whether Text leaves out a part of err.
func Hides(err error) bool { return Text(err) != oneLine(err.Error()) }

// trustedPackages matches the packages whose error types quote no data. strconv, encoding/json and pgx's scanning do quote it.
var trustedPackages = regexp.MustCompile(`^(mtm|errors|fmt|context|syscall|os|io|internal/poll|net|crypto|` +
	`github\.com/jackc/pgx/v5/(pgconn|pgproto3)|google\.golang\.org/grpc)(/|$)`)

func trustedType(err error) bool {
	t := reflect.TypeOf(err)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return trustedPackages.MatchString(t.PkgPath())
}

// wrapperText keeps the words that err adds to its causes, and replaces each cause by its public text.
func wrapperText(err error) string {
	var out, words strings.Builder
	rest := oneLine(err.Error())
	for _, cause := range causes(err) {
		full, shown := oneLine(cause.Error()), Text(cause)
		before, after, quoted := strings.Cut(rest, full)
		if quoted {
			out.WriteString(before + shown)
			words.WriteString(before)
			rest = after
		} else if shown != full {
			return shown // err has reworded a cause that is not public
		}
	}
	if own := words.String() + rest; strings.Contains(own, sqlstateMark) {
		return conditionIn(own)
	}
	return out.String() + rest
}

func causes(err error) []error {
	switch e := err.(type) { //nolint:errorlint // only this link of the chain
	case interface{ Unwrap() []error }:
		return e.Unwrap()
	case interface{ Unwrap() error }:
		if cause := e.Unwrap(); cause != nil {
			return []error{cause}
		}
	}
	return nil
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
