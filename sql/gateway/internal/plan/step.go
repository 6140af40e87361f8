package plan

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/catalog"
)

// Step is a statement of the gateway's own, or a Job. The client does not see its answer.
type Step struct {
	Name   string // under which it stays prepared in the session; empty: it is parsed each time
	Text   string
	Params []string
	Flags  StepFlags
	Note   func(s *State, value string) // learns the first column of its row; may be nil

	Job Job // if not nil, it takes the place of all the above; an error of it fails the client's statement
}

// StepFlags say more of a Step.
type StepFlags uint8

// The flags of a Step.
const (
	Token      StepFlags = 1 << iota // its last parameter is a token, by which capture believes the message that it emits
	Ends                             // it ends the transaction, which may have failed
	UsersCode                        // it has no parameters and may run the user's code, so its errors keep their context
	Silent                           // its notices are not for the client
	ParseOnly                        // it is checked, and not run
	Deallocate                       // it is no statement: it closes all that the gateway has prepared
	Pinned                           // it joins, sorts or reads a whole catalog, and so must not be planned by the session's settings: see Pin
)

// Declare gives a Step that is prepared once in a session, so that it costs only a Bind and an Execute. $token in text stands for the proof of
// a token, which is the parameter that follows all others; $token_ddl for one that can announce DDL.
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

// proof is the expression that binds the token in parameter n to a purpose and to the transaction. One without a secret stays as it is.
func proof(n int, purpose string) string {
	token := "$" + strconv.Itoa(n) + "::pg_catalog.text"
	return "pg_catalog.regexp_replace(" + token + ", ' .*', pg_catalog.encode(pg_catalog.sha256(pg_catalog.convert_to(" +
		"pg_catalog.concat(" + token + ", '" + purpose + "', pg_catalog.pg_current_xact_id()::pg_catalog.xid), 'UTF8')), 'hex'))"
}

// Once gives a Step that is parsed each time. Its text may be a client's.
func Once(text string, params ...string) Step { return Step{Text: text, Params: params} }

// With is s with those parameters.
func (s Step) With(params ...string) Step {
	s.Params = params
	return s
}

// Flagged is s with more flags.
func (s Step) Flagged(f StepFlags) Step {
	s.Flags |= f
	return s
}

// Noting is s with that Note.
func (s Step) Noting(note func(s *State, value string)) Step {
	s.Note = note
	return s
}

// The steps that concern no single feature.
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

// Qualify makes the operators =, <> and || of a text independent of the client's search_path.
var Qualify = strings.NewReplacer(" = ", " OPERATOR(pg_catalog.=) ", " <> ", " OPERATOR(pg_catalog.<>) ", " || ", " OPERATOR(pg_catalog.||) ").Replace

// Array is an array of texts, as PostgreSQL reads it.
func Array(texts []string) string {
	quoted := slices.Clone(texts)
	for i, t := range quoted {
		quoted[i] = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(t) + `"`
	}
	return "{" + strings.Join(quoted, ",") + "}"
}

// Job is work of a feature that waits: for PostgreSQL, or for other nodes. The driver runs it while the session does nothing else.
type Job func(ctx context.Context, c Conn) *mtm.Error

// Conn is what a Job may do with its session. Once the connection to PostgreSQL has ended, each method fails.
type Conn interface {
	// Ask runs steps and a Sync, and gives the first column of the last row. The client is told nothing.
	Ask(steps ...Step) (string, *mtm.Error)
	// Probe runs steps among the client's messages, without a Sync. If one fails, the client has that error.
	Probe(steps ...Step) (string, *mtm.Error)
	// Commit commits the open block. After an error it has been rolled back.
	Commit(Request) *mtm.Error
	// Rollback ends the open block, if there is one.
	Rollback()
	// Restart precedes each try of a transaction of the Job's own. It lets those pass that the last try lost against.
	Restart() *mtm.Error
	// Await runs a wait that PostgreSQL knows nothing of. It ends with ctx, whose cause is then the error, or with a cancel request, an abort
	// or the session.
	Await(ctx context.Context, w Wait) *mtm.Error
	// Block keeps the session in one statement that waits for a lock, until ctx ends. It may return sooner. It is for the Check of a Wait.
	Block(ctx context.Context) *mtm.Error
	// Warn sends the client a warning.
	Warn(*mtm.Error)
	// State is a copy of the session's.
	State() State
}

// Wait is something that Conn.Await waits for.
type Wait struct {
	Run   func(context.Context) *mtm.Error
	Every time.Duration     // how often Check is called; 0: never
	Check func() *mtm.Error // may use the Conn; an error ends the wait
}

// Timeout is the error of a statement that exceeded lock_timeout ("lock") or statement_timeout ("statement").
func Timeout(which, detail string) *mtm.Error {
	code := mtm.CodeQueryCanceled
	if which == "lock" {
		code = "55P03"
	}
	return &mtm.Error{Code: code, Msg: "canceling statement due to " + which + " timeout", Detail: detail}
}

// Bare is e without what concerns a text of the gateway's: its position and its context. e may be nil.
func Bare(e *mtm.Error) *mtm.Error {
	if e == nil {
		return nil
	}
	return &mtm.Error{Code: e.Code, Msg: e.Msg, Detail: e.Detail, Hint: e.Hint}
}

// Decode reads an answer that is JSON in hexadecimal, which no client_encoding changes.
func Decode[T any](answer string, into *T) *mtm.Error {
	text, err := hex.DecodeString(answer)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return &mtm.Error{Code: "XX000", Msg: "could not read an answer of PostgreSQL: " + err.Error(), Err: err}
	}
	return nil
}
