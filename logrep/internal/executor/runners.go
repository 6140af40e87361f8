package executor

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/pgpool"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

// This file runs statements in runners: the SECURITY DEFINER procedures of sql/schema/runners.sql, of which each node keeps one per role.
//
// A call and the restoring of the session after it cost more than a statement, so consecutive statements of one role share a call.
//
// To keep plans, the worker prepares a statement as usual, which evaluates nothing, and the runner runs EXECUTE with the values as literals.
// So values are read and plans are made with the role's rights. But PostgreSQL crashes if a function deallocates a statement during those
// two steps. So the runner gets the whole text, and plans it each time, unless the table is catalog.Rights.Plain.

const (
	runAllSQL  = "SELECT mtm.run_all($1, $2)"
	runPathSQL = "SELECT mtm.run_all($1, pg_catalog.array_prepend(mtm.enter_path($1, $3), $2))"
	// quietly follows those two for a long statement, which each notice of a lock wait would quote. The lock monitor then finds the wait
	// by itself, and the call's end restores the setting.
	quietly = " FROM pg_catalog.set_config('log_lock_waits', 'off', true)"

	askSQL = "SELECT pg_catalog.to_json(mtm.run_all($1, CASE WHEN $3::pg_catalog.bool THEN ARRAY[mtm.enter_path($1, $4)] ELSE '{}' END, $2)) ->> 'answer'"

	codePrepared    = "MTM02" // of mtm.restore_session: a role's code has prepared a statement
	codeNotPrepared = "26000" // invalid_sql_statement_name
	codeForbidden   = "42501" // insufficient_privilege

	makeRunnerLimit = 2 * time.Second
	makeRunnerPause = time.Minute // after a failure

	// runnerStmts is how many prepared statements a session keeps that calls runners: each call looks at them all.
	runnerStmts = 512
	textOID     = 25
)

// runnerState is what a session knows of runners.
type runnerState struct {
	next   runnerCall
	made   map[uint32]bool // roles whose runner this session has made
	pause  time.Time       // until when no runner is made
	called bool            // by the running transaction. If that fails, mtm.run_all may not have restored the session.
	used   bool            // since the session was last cleansed
}

// runnerCall is a call of mtm.run_all that takes further statements until something else is sent.
type runnerCall struct {
	role   uint32
	path   bool
	enter  string
	config string
	given  string
	array  []byte // the statements, as the elements of a text[] in binary format
	notes  []sentStmt
}

// add appends an element that write completes.
func (c *runnerCall) add(note sentStmt, write func([]byte) []byte) {
	start := len(c.array)
	c.array = write(append(append(c.array, 0, 0, 0, 0), callMark...))
	c.array = append(strconv.AppendInt(append(c.array, "/*"...), int64(len(c.notes)), 10), "*/"...) // see blame
	binary.BigEndian.PutUint32(c.array[start:], uint32(len(c.array)-start-4))
	c.notes = append(c.notes, note)
}

// arrayHeader is the room for what precedes the elements of a binary array: dimensions, flags, element type, length and lower bound.
const arrayHeader = 20

// sendAs queues a statement for a to run. It must fail by itself if it hits the wrong number of rows.
func (s *Session) sendAs(a actor, st *applyStmt, params [][]byte, note sentStmt) error {
	if !a.contained() {
		return s.send(st, params, note)
	}
	write, c := s.textFor(a, st, params), &s.runners.next
	if c.role != a.Role || c.path != a.path || c.enter != a.enter || c.config != a.config {
		s.endCall()
	}
	if len(c.notes) == 0 {
		c.role, c.path, c.array = a.Role, a.path, make([]byte, arrayHeader, 1024)
		if c.enter, c.config = a.enter, a.config; a.enter != "" {
			c.add(note, func(b []byte) []byte { return append(b, a.enter...) })
		}
	} else if a.late {
		c.add(note, func(b []byte) []byte { return append(b, fixedLate...) })
	}
	if c.given != a.given {
		c.given = a.given
		c.add(note, func(b []byte) []byte { return appendLiteral(append(b, "SET LOCAL mtm.given = "...), []byte(a.given)) })
	}
	c.add(note, write)
	if s.waived.wary {
		c.add(note, func(b []byte) []byte { return append(b, "DEALLOCATE ALL"...) })
	} else if len(c.array) < batchBytes {
		return nil
	}
	s.endCall()
	return s.pace()
}

// askAs runs a query for a, and returns the column "answer" of its only row.
func (s *Session) askAs(a actor, st *applyStmt, params []string) (string, error) {
	if !a.contained() {
		rows, err := s.rows(st.sql, params...)
		return strings.Join(rows, ""), err
	}
	query := s.textFor(a, st, postgres.Texts(params))(nil)
	rows, err := s.rows(askSQL, strconv.FormatUint(uint64(a.Role), 10), string(query), strconv.FormatBool(a.path), string(s.serverPath))
	return strings.Join(rows, ""), err
}

// textFor returns a function that appends the text by which a's runner runs st.
func (s *Session) textFor(a actor, st *applyStmt, params [][]byte) func([]byte) []byte {
	s.runners.called, s.runners.used = true, true
	if a.Role != 0 && !a.Kept {
		s.keepRunner(a.Role)
	}
	if !a.Plain || s.waived.wary {
		return func(b []byte) []byte { return appendWhole(b, st, params) }
	}
	if !st.parsed {
		s.endCall() // so that an error of Parse is taken for one of the next call's first statement
	}
	name := s.named(st)
	return func(b []byte) []byte { return appendExecute(b, name, params) }
}

// appendExecute writes the EXECUTE of a prepared statement.
func appendExecute(b []byte, name string, params [][]byte) []byte {
	b = append(append(b, "EXECUTE "...), name...)
	separator := byte('(')
	for _, p := range params {
		b, separator = appendLiteral(append(b, separator), p), ','
	}
	if len(params) > 0 {
		b = append(b, ')')
	}
	return b
}

// appendWhole writes st, whose text is ours, with params in place of $1, $2 and so on.
func appendWhole(b []byte, st *applyStmt, params [][]byte) []byte {
	var quote byte
	for sql, i := st.sql, 0; i < len(sql); i++ {
		c := sql[i]
		switch {
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'':
			quote = c
		case c == '$':
			n, k := 0, i+1
			for ; k < len(sql) && sql[k] >= '0' && sql[k] <= '9'; k++ {
				n = 10*n + int(sql[k]-'0')
			}
			if n >= 1 && n <= len(params) {
				if b = appendLiteral(b, params[n-1]); n <= len(st.casts) {
					b = append(b, st.casts[n-1]...)
				}
				i = k - 1
				continue
			}
		}
		b = append(b, c)
	}
	return b
}

// appendLiteral writes a value, or NULL for nil. Dollar quotes mean the same under every setting, and double nothing.
func appendLiteral(b, value []byte) []byte {
	if value == nil {
		return append(b, "NULL"...)
	}
	tag := quoteTag(value)
	return append(append(append(append(append(b, tag...), '$'), value...), tag...), '$')
}

// quoteTag is a dollar quote, less its closing $, that value does not contain.
func quoteTag(value []byte) []byte {
	tag := []byte("$")
	for bytes.Contains(value, tag) { // random, so that no value makes this take long
		tag = strconv.AppendUint([]byte("$q"), rand.Uint64(), 36)
	}
	return tag
}

// endCall queues the call that has taken statements so far, if there is one.
func (s *Session) endCall() {
	c := s.runners.next
	if len(c.notes) == 0 {
		return
	}
	s.runners.next = runnerCall{}
	if c.config != "" {
		s.queue(s.statement(setConfigSQL), [][]byte{[]byte(c.config)}, sentStmt{call: c.notes})
	}
	for i, field := range []int{1, 0, textOID, len(c.notes), 1} {
		binary.BigEndian.PutUint32(c.array[4*i:], uint32(field))
	}
	sql, params := runAllSQL, [][]byte{strconv.AppendUint(nil, uint64(c.role), 10), c.array}
	if c.path {
		sql, params = runPathSQL, append(params, s.serverPath)
	}
	if len(c.array) > 2*batchBytes { // so its last statement is longer than batchBytes
		sql += quietly
	}
	st := s.statement(sql)
	st.formats = []int16{0, 1, 0}[:len(params)]
	s.queue(st, params, sentStmt{call: c.notes})
}

// A statement of a call begins with callMark and ends in its number. PostgreSQL quotes it in an error: in the context, or as the internal query if
// the error has a position.
const callMark = "/*mtm*/"

var (
	inContext = regexp.MustCompile(`/\*(\d+)\*/"\nPL/pgSQL function mtm\.[^\n]*(\n[^\n]*mtm\.[^\n]*)*$`)
	inQuery   = regexp.MustCompile(`/\*(\d+)\*/$`)
)

// blameTail is how much of the end of a context or a query can hold that number.
const blameTail = 1024

// blame finds the statement of a call that err is about, or else the first. It leaves of the context what it would be without the call.
func blame(call []sentStmt, err *pgconn.PgError) sentStmt {
	found := inContext.FindStringSubmatch(err.Where[max(0, len(err.Where)-blameTail):])
	if at := strings.Index(err.Where, `SQL statement "`+callMark); at >= 0 {
		err.Where = strings.TrimSuffix(err.Where[:at], "\n")
	} else {
		found = inQuery.FindStringSubmatch(err.InternalQuery[max(0, len(err.InternalQuery)-blameTail):])
		err.Where = ""
	}
	if found != nil {
		if n, err := strconv.Atoi(found[1]); err == nil && n < len(call) {
			return call[n]
		}
	}
	return call[0]
}

// tampered reports whether st says that a role's code has changed prepared statements. The next try then relies on none.
func (s *Session) tampered(st *stmtError) bool {
	if s.waived.wary || st.err.Code != codePrepared && st.err.Code != codeNotPrepared {
		return false
	}
	s.waived.wary = true
	return s.forget() == nil
}

// revoked reports whether st may come from privileges that have changed without replicated DDL. The next try then reads them again.
func (s *Session) revoked(st *stmtError) bool {
	if st.err.Code != codeForbidden || s.waived.reread || !s.runners.used {
		return false
	}
	s.waived.reread = true
	s.cfg.Catalog.Changed()
	return true
}

// ddlRole is the role with whose rights a DDL statement is replayed.
type ddlRole struct {
	Role uint32 `json:"role"` // its OID on this node
	Made bool   `json:"made"` // it has a runner
}

// ddlRunner is the runner for a statement that login ran as role. trusted: there is no login, or it is a superuser.
func (t *applyTxn) ddlRunner(login, role string) (r ddlRole, trusted bool, err error) {
	if login == "" {
		return r, true, nil
	}
	rows, err := t.rows("SELECT r FROM mtm.ddl_runner($1, $2) r WHERE r IS NOT NULL", login, role)
	if err != nil || len(rows) == 0 {
		return r, err == nil, err
	}
	if err := json.Unmarshal([]byte(rows[0]), &r); err != nil {
		return r, false, fmt.Errorf("runner of role %s: %w", role, err)
	}
	r.Made = r.Made || t.makeRunner(r.Role)
	return r, false, nil
}

// keepRunner makes the runner of role, once.
func (s *Session) keepRunner(role uint32) {
	if !s.runners.made[role] {
		s.runners.made[role] = s.makeRunner(role)
	}
}

// makeRunner reports whether role has a kept runner now. Without one all works, but slowly.
func (s *Session) makeRunner(role uint32) bool {
	if time.Now().Before(s.runners.pause) {
		return false
	}
	made, err := makeRunner(s.cfg, role)
	if err != nil {
		s.cfg.Log.Warn("could not create a procedure to apply changes as their role; they are applied more slowly for a minute", logkey.Error, err)
	}
	if !made {
		s.runners.pause = time.Now().Add(makeRunnerPause)
	}
	return made
}

// makeRunner uses a connection of its own: the runner must not wait for the outcome of the transaction that needs it first.
func makeRunner(c *postgres.Config, role uint32) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), makeRunnerLimit)
	defer cancel()
	conn, err := c.Connect(ctx, pgpool.Question, map[string]string{"statement_timeout": postgres.Milliseconds(makeRunnerLimit)})
	if err != nil {
		return false, err
	}
	defer postgres.CloseConn(conn)
	rows, err := postgres.Query(ctx, conn, fmt.Sprintf("SELECT 1 WHERE mtm.make_runner(%d)", role))
	return len(rows) == 1, err
}
