package plan

import (
	"context"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/anybytes"
	"mtm/sql/gateway/internal/catalog"
)

// Step is an SQL statement, or a Go function (Job), that the gateway runs for itself in the client's session. The client does not see its result.
type Step struct {
	// Name is the name under which the statement stays prepared in the session. If it is empty, the statement is parsed for each run.
	Name   string
	Text   string
	Params []string
	Flags  StepFlags
	// Note, if not nil, is called with the first column of the statement's result when the statement completes.
	Note func(s *State, value string)

	// Job, if not nil, runs instead of SQL, and the other fields are ignored. An error from the Job fails the client's statement.
	Job Job
}

// StepFlags are options that say how the session runs a Step.
type StepFlags uint16

// The options for a statement that the gateway runs in a client's session.
const (
	// Token marks a statement that emits a logical message, and gets a secret token as its last parameter. By that token, mtm's logical decoding
	// tells the gateway's messages from any that a client forges.
	Token StepFlags = 1 << iota
	// Ends marks a statement of the gateway's that ends the transaction, such as ROLLBACK. It must work after an error too, so it runs in the unnamed
	// portal: a failed statement may have left the gateway's named one open.
	Ends
	// Commits marks COMMIT and PREPARE TRANSACTION, which must not stay prepared: SQL's EXECUTE could run them unseen, even in a function.
	Commits
	// UsersCode marks a statement of the gateway's that may run user code, such as deferred triggers. Its errors keep their CONTEXT field. That field
	// is otherwise removed, because it could show a parameter with the secret that would let a client forge the gateway's logical messages. Such a
	// statement must have no parameters.
	UsersCode
	// Silent marks a statement of the gateway's whose notices and warnings from PostgreSQL are not forwarded to the client.
	Silent
	// ParseOnly has PostgreSQL parse a statement without running it, to check the syntax of a command that the gateway carries out in another way.
	ParseOnly
	// Deallocate runs no SQL, but closes all of the gateway's prepared statements, before a client's query would see them in pg_prepared_statements.
	Deallocate
	// Pinned runs a gateway query that joins, sorts or reads a whole catalog under fixed planner settings (Pin). Otherwise a client's setting such as
	// enable_nestloop = off could have it JIT-compiled at each run.
	Pinned
	// Verifies marks CheckOwn.
	Verifies
	// AtBind marks the Bind of a statement from Step.AtBind, whose result comes as a notice.
	AtBind
)

// CheckOwn fails with 22P02 if SQL's PREPARE has made the statement named $1. Any code of a user's can so replace one of the gateway's statements,
// and would get its token. The check itself is parsed for each run. It scans the session's prepared statements.
var CheckOwn = Once("SELECT name::pg_catalog.int4 FROM pg_catalog.pg_prepared_statement() WHERE from_sql AND name OPERATOR(pg_catalog.=) $1").Flagged(Verifies)

// Declare returns a Step that is prepared once per session, so that later runs cost only a Bind and an Execute. In text, $token expands to a value
// that proves to mtm's logical decoding that a message comes from the gateway. It is derived from a secret, which the session passes as an extra last
// parameter. $token_ddl is the same for a message that carries DDL.
func Declare(name, text string) Step {
	s := Step{Name: "_mtm_" + name, Text: text}
	if strings.Contains(text, "$token") {
		n := 1
		for strings.Contains(text, "$"+strconv.Itoa(n)) {
			n++
		}
		s.Text, s.Flags = strings.NewReplacer("$token_ddl", proof(n, mtm.ProofOfDDL), "$token", proof(n, mtm.ProofOfMessage)).Replace(text), Token
	}
	return s
}

// proof returns an SQL expression that authenticates a logical message as the gateway's, without revealing a secret to other readers of the WAL.
// Parameter $n has a token, a blank and the secret; the secret is replaced with a hash of $n, the purpose (DDL or another message) and the
// transaction ID. If $n has no secret, it is left unchanged.
func proof(n int, purpose string) string {
	token := "$" + strconv.Itoa(n) + "::pg_catalog.text"
	return "pg_catalog.regexp_replace(" + token + ", ' .*', pg_catalog.encode(pg_catalog.sha256(pg_catalog.convert_to(" +
		"pg_catalog.concat(" + token + ", '" + purpose + "', pg_catalog.pg_current_xact_id()::pg_catalog.xid), 'UTF8')), 'hex'))"
}

// Once returns a Step that is parsed for each run, and does not stay prepared. Its text may come from a client.
func Once(text string, params ...string) Step { return Step{Text: text, Params: params} }

// With returns a copy of s with the given parameters.
func (s Step) With(params ...string) Step {
	s.Params = params
	return s
}

// Flagged returns a copy of s with the flags f added.
func (s Step) Flagged(f StepFlags) Step {
	s.Flags |= f
	return s
}

// Noting returns a copy of s whose result is passed to note.
func (s Step) Noting(note func(s *State, value string)) Step {
	s.Note = note
	return s
}

// Short SQL statements that several parts of the gateway run in a client's session.
var (
	Rollback      = Declare("rollback", "ROLLBACK").Flagged(Ends)
	GuardOn       = Declare("guard_on", "SET default_transaction_read_only = on")
	GuardOff      = Declare("guard_off", "SET default_transaction_read_only = off")
	EventTriggers = Declare("fires", catalog.EventTriggersSQL).Flagged(Pinned)
	Immediate     = Declare("immediate", "SET CONSTRAINTS ALL IMMEDIATE").Flagged(UsersCode)

	begin        = Declare("begin", "BEGIN READ WRITE")
	beginDefault = Declare("begin_default", "BEGIN")
	readOnly     = Declare("read_only", "SET TRANSACTION READ ONLY")
	readWrite    = Declare("read_write", "SET TRANSACTION READ WRITE")
	showOff      = Declare("show_off", "SET LOCAL default_transaction_read_only = off")
	noBodies     = Declare("no_bodies", "SET LOCAL check_function_bodies = off")
)

// Qualify makes the operators =, <> and || of a text independent of the client's search_path. Nothing can do that for the
// operators that a simple CASE, IN, NULLIF and the like imply, so the text must have none.
var Qualify = strings.NewReplacer(" = ", " OPERATOR(pg_catalog.=) ", " <> ", " OPERATOR(pg_catalog.<>) ", " || ", " OPERATOR(pg_catalog.||) ").Replace

// Array formats texts as a PostgreSQL array literal.
func Array(texts []string) string {
	quoted := slices.Clone(texts)
	for i, t := range quoted {
		quoted[i] = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(t) + `"`
	}
	return "{" + strings.Join(quoted, ",") + "}"
}

// Job is work that a session's plug-in (Feature) does in Go, and that may block on PostgreSQL or on other nodes. The session does nothing else while
// a Job runs.
type Job func(ctx context.Context, c Conn) *mtm.Error

// Conn is what a Job may do with its session. Once the connection to PostgreSQL has ended, each method fails.
type Conn interface {
	// Ask runs steps followed by a Sync, and returns the first column of the last row. The client sees neither results nor errors.
	Ask(steps ...Step) (string, *mtm.Error)
	// Probe runs the gateway's own SQL statements between the client's messages, without a Sync, which would end the client's implicit transaction.
	// It returns the first column of the last row. If a statement fails, the client receives that error.
	Probe(steps ...Step) (string, *mtm.Error)
	// Commit commits the open block. If it returns an error, the block has been rolled back.
	Commit(Request) *mtm.Error
	// Rollback ends the open block, if there is one.
	Rollback()
	// Restart must precede each attempt of a transaction that the gateway runs for itself in the session, as for CREATE INDEX CONCURRENTLY. It
	// returns an error if the node may not run statements now.
	Restart() *mtm.Error
	// Await runs w, a wait that happens outside PostgreSQL. The wait ends early on a cancel request, an abort or the end of the session. It also
	// ends with ctx, whose cause is then the error.
	Await(ctx context.Context, w Wait) *mtm.Error
	// Block keeps the session's backend waiting for a dummy advisory lock until ctx ends, while the real wait happens in the gateway.
	// pg_cancel_backend() can then end that wait, and idle timeouts do not apply. Block may return sooner, and is meant to be called from Wait.Check.
	Block(ctx context.Context) *mtm.Error
	// Warn sends the client a warning.
	Warn(*mtm.Error)
	// State returns a copy of the session's state.
	State() State
}

// Wait describes a wait of a session outside PostgreSQL, such as for a lock on another node: Run blocks until it is over. See Conn.Await.
type Wait struct {
	Run   func(context.Context) *mtm.Error
	Every time.Duration // how often Check is called, or 0 for never
	// Check is called periodically during the wait, and may run SQL in the session. If it returns an error, the wait ends.
	Check func() *mtm.Error
}

// Timeout is the error of a statement that exceeded lock_timeout ("lock") or statement_timeout ("statement").
func Timeout(which, detail string) *mtm.Error {
	code := mtm.CodeQueryCanceled
	if which == "lock" {
		code = pgpool.CodeLockTimeout
	}
	return &mtm.Error{Code: code, Msg: "canceling statement due to " + which + " timeout", Detail: detail}
}

// Bare returns a copy of e without its position and context, which would refer to the gateway's SQL and not the client's. e may be nil.
func Bare(e *mtm.Error) *mtm.Error {
	if e == nil {
		return nil
	}
	return &mtm.Error{Code: e.Code, Msg: e.Msg, Detail: e.Detail, Hint: e.Hint}
}

// TextEncoding is mtm.text_encoding(), also for a database without schema mtm.
const TextEncoding = "CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END"

// Decode parses a query result that is hex-encoded JSON. Queries use hexadecimal so that client_encoding cannot alter the result.
func Decode[T any](answer string, into *T) *mtm.Error {
	text, err := hex.DecodeString(answer)
	if err == nil {
		err = anybytes.Unmarshal(text, into)
	}
	if err != nil {
		return &mtm.Error{Code: "XX000", Msg: "could not read an answer of PostgreSQL: " + err.Error(), Err: err}
	}
	return nil
}
