package differential

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// prepareSQL ends a block that a later transaction commits or rolls back.
const prepareSQL = "PREPARE TRANSACTION " + preparedName

// preparedName must be a plain string constant (docs/transactions.md).
const preparedName = "'differential'"

type protocol string

const (
	simple   protocol = "simple"   // several statements go in one string
	extended protocol = "extended" // several statements go in a pipeline with one Sync
)

var protocols = []protocol{simple, extended}

type statement struct {
	sql      string   // as the templates spell it
	spelt    string   // what is sent instead, if anything
	param    string   // $1, or the line that COPY reads
	features []string // that it exercises
	then     interlude
}

func (s statement) text() string { return cmp.Or(s.spelt, s.sql) }

// interlude is what happens on the origin between a request that begins with the statement and the next one.
type interlude int

const (
	goOn           interlude = iota
	awaitDecoding            // the origin decodes the statement
	restartAtOnce            // its walsender is terminated
	restartDecoded           // the same once the slot has passed the statement, so that the next walsender reads it without streaming it
)

func (i interlude) restarts() bool { return i == restartAtOnce || i == restartDecoded }

// request is what a client sends before it waits for an answer.
type request struct {
	protocol   protocol
	statements []statement
	call       *committing // if its statement commits by itself
}

// transaction is requests of which only the last can commit, unless they may all be repeated.
type transaction []request

// answer is what a client learns from a request.
type answer struct {
	results []string // for each statement that succeeded, its command tag and sorted rows
	err     *pgconn.PgError
	status  byte // of ReadyForQuery
}

func single(sql string) transaction {
	return transaction{{protocol: simple, statements: []statement{{sql: sql}}}}
}

func joinSQL(statements []statement) string {
	var all []string
	for _, s := range statements {
		all = append(all, s.text())
	}
	return strings.Join(all, "; ")
}

// send returns an error only if the server did not answer.
func (r request) send(ctx context.Context, conn *pgconn.PgConn) (answer, error) {
	results, err := r.exchange(ctx, conn)
	got := answer{status: conn.TxStatus()}
	for _, result := range results {
		if result.Err != nil {
			break
		}
		var rows []string
		for _, row := range result.Rows {
			rows = append(rows, string(bytes.Join(row, []byte("|"))))
		}
		slices.Sort(rows)
		got.results = append(got.results, fmt.Sprintf("%s %q", result.CommandTag, rows))
	}
	if errors.As(err, &got.err) {
		return got, nil
	}
	return got, err
}

func (r request) exchange(ctx context.Context, conn *pgconn.PgConn) ([]*pgconn.Result, error) {
	if first := r.statements[0]; strings.HasPrefix(first.sql, "COPY ") {
		tag, err := conn.CopyFrom(ctx, strings.NewReader(first.param+"\n"), first.text())
		return []*pgconn.Result{{CommandTag: tag, Err: err}}, err
	}
	if r.protocol == simple {
		return conn.Exec(ctx, joinSQL(r.statements)).ReadAll()
	}
	var batch pgconn.Batch
	for _, s := range r.statements {
		var params [][]byte
		if s.param != "" {
			params = [][]byte{[]byte(s.param)}
		}
		batch.ExecParams(s.text(), params, nil, nil, nil)
	}
	return conn.ExecBatch(ctx, &batch).ReadAll()
}

// String is the request as a script for psql, which sends it in the simple protocol unless it has a parameter.
func (r request) String() string {
	if r.statements[0].then.restarts() {
		return r.script() + "\n-- the replication stream restarts"
	}
	return r.script()
}

func (r request) script() string {
	first := r.statements[0]
	switch {
	case strings.HasPrefix(first.sql, "COPY "):
		return first.text() + ";\n" + first.param + "\n\\."
	case first.param != "":
		return first.text() + ` \bind ` + first.param + ` \g`
	}
	var all []string
	for _, s := range r.statements {
		all = append(all, s.text())
	}
	text := strings.Join(all, " \\;\n  ") + ";"
	if r.protocol == extended {
		text += " -- extended"
	}
	return text
}

func (t transaction) String() string {
	var lines []string
	for _, r := range t {
		lines = append(lines, r.String())
	}
	return strings.Join(lines, "\n")
}

// unspelt is the script as the templates spell it.
func (t transaction) unspelt() string {
	var usual transaction
	for _, r := range t {
		r.statements = slices.Clone(r.statements)
		for i := range r.statements {
			r.statements[i].spelt = ""
		}
		usual = append(usual, r)
	}
	return usual.String()
}

func (a answer) syntaxError() bool {
	return a.err != nil && a.err.Code == "42601" && strings.HasSuffix(a.err.Routine, "yyerror")
}

func (a answer) String() string {
	text := fmt.Sprintf("%.400s, status %c", strings.Join(a.results, ", "), a.status)
	if a.err != nil {
		text += fmt.Sprintf(", %v; detail: %s; hint: %s", a.err, a.err.Detail, a.err.Hint)
	}
	return text
}

// agrees compares results, the transaction status and the SQLSTATE.
func (a answer) agrees(b answer) bool {
	if !slices.Equal(a.results, b.results) || a.status != b.status || (a.err == nil) != (b.err == nil) {
		return false
	}
	return a.err == nil || a.err.Code == b.err.Code || aboutRow(a.err) && aboutRow(b.err)
}

// aboutRow is true of data exceptions and constraint violations. If several rows are bad, their physical order decides which is reported.
func aboutRow(err *pgconn.PgError) bool {
	return strings.HasPrefix(err.Code, "22") || strings.HasPrefix(err.Code, "23")
}
