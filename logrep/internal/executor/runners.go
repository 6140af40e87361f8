package executor

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/internal/pg/sqltoken"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
)

// This file applies replicated changes with an ordinary role's rights, so that its functions never run as a superuser. Each node keeps one SECURITY
// DEFINER procedure per role for that, called a runner (sql/schema/runners.sql).
//
// Calling a runner and restoring the session afterwards costs more than a statement, so consecutive statements of one role share a call.
//
// To reuse plans, the worker prepares a statement as usual, which evaluates nothing, and the runner runs EXECUTE with the values as literals. So
// values are parsed and plans are made with the role's rights. But PostgreSQL crashes if a function deallocates the statement meanwhile. So if those
// steps may run user code (catalog.Rights.Plain is false), the runner gets the whole text, and plans it each time.

const (
	runAllSQL  = "SELECT mtm.run_all($1, $2)"
	runPathSQL = "SELECT mtm.run_all($1, pg_catalog.array_prepend(mtm.enter_path($1, $3), $2))"
	// noLockNoticesSQL turns off log_lock_waits during one call of mtm.run_all, and is appended to runAllSQL or runPathSQL. mtm normally learns of a
	// worker's lock waits from that setting's messages, but each would quote a very long statement in full. mtm then finds a wait by polling.
	noLockNoticesSQL = " FROM pg_catalog.set_config('log_lock_waits', 'off', true)"

	askSQL = "SELECT pg_catalog.to_json(mtm.run_all($1, CASE WHEN $3::pg_catalog.bool THEN ARRAY[mtm.enter_path($1, $4)] ELSE '{}' END, $2)) ->> 'answer'"

	// codePrepared is the SQLSTATE that mtm.restore_session raises if a user's function has prepared a statement in the apply worker's session.
	codePrepared    = "MTM02"
	codeNotPrepared = "26000" // invalid_sql_statement_name
	codeForbidden   = "42501" // insufficient_privilege

	makeRunnerLimit = 2 * time.Second
	// makeRunnerPause is how long a session waits, after failing to create the SECURITY DEFINER procedure through which it applies rows with an
	// ordinary role's rights, before it tries to create one for any role again.
	makeRunnerPause = time.Minute

	// runnerStmts is how many prepared statements a session may keep if it applies rows as an ordinary role. That role's functions could run PREPARE
	// to replace one, so each switch back from the role (in the SQL function mtm.run_all) inspects them all.
	runnerStmts = 512
	textOID     = 25
)

// runnerState tracks a session's use of runners, the SECURITY DEFINER procedures that run statements with an ordinary role's rights.
type runnerState struct {
	next runnerCall
	// made has the OIDs of the roles for which this session has created a SECURITY DEFINER procedure, or in this transaction has failed to.
	made map[uint32]bool
	// pause is the time until which the session does not try to create a role's SECURITY DEFINER procedure, because the last try failed.
	pause time.Time
	// called is set if the current transaction has run statements with an ordinary role's rights or settings. Deferred constraints must then be
	// checked as that role, and after a failure the session's own settings must be restored.
	called bool
	// used is set if the session has run a statement as an ordinary role since Cleanse last dropped its prepared statements. runnerStmts applies then.
	used bool
}

// runnerCall collects consecutive statements of one ordinary role, so that one call of the SQL function mtm.run_all runs them all with that role's
// rights. The call is queued when the session has something else to send.
type runnerCall struct {
	role   uint32
	path   bool
	enter  string
	config string
	given  string
	array  []byte // array holds the statements, as the elements of a text[] in binary format.
	notes  []sentStmt
}

// add appends one statement to those that a single call of the SQL function mtm.run_all will run with an ordinary role's rights. write appends the
// statement's text to the buffer that it is given.
func (c *runnerCall) add(note sentStmt, write func([]byte) []byte) {
	start := len(c.array)
	c.array = write(append(append(c.array, 0, 0, 0, 0), callMark...))
	// End the statement with its index in an SQL comment. PostgreSQL quotes a failed statement in its error, which then
	// shows which one of the batch failed (see blame).
	c.array = append(strconv.AppendInt(append(c.array, "/*"...), int64(len(c.notes)), 10), "*/"...)
	binary.BigEndian.PutUint32(c.array[start:], uint32(len(c.array)-start-4))
	c.notes = append(c.notes, note)
}

// arrayHeader is the size of the header of a binary array: dimensions, flags, element type, length and lower bound.
const arrayHeader = 20

// sendAs queues a statement to run with the role and settings of a. If those are not the worker's own, the statement runs inside the SQL function
// mtm.run_all, which reports no row count. The statement must then raise an error itself if it affects the wrong number of rows.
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

// askAs runs a query with the rights of a, and returns the column "answer" of its only row.
func (s *Session) askAs(a actor, st *applyStmt, params []string) (string, error) {
	if !a.contained() {
		rows, err := s.rows(st.sql, params...)
		return strings.Join(rows, ""), err
	}
	query := s.textFor(a, st, postgres.Texts(params))(nil)
	rows, err := s.rows(askSQL, strconv.FormatUint(uint64(a.Role), 10), string(query), strconv.FormatBool(a.path), string(s.serverPath))
	return strings.Join(rows, ""), err
}

// textFor returns a function that appends the SQL for running st as the role a. That is an EXECUTE of the prepared statement if planning it runs no
// user's code, which could deallocate it and crash PostgreSQL, and otherwise the whole statement. Either way params become literals.
func (s *Session) textFor(a actor, st *applyStmt, params [][]byte) func([]byte) []byte {
	s.runners.called, s.runners.used = true, true
	if a.Role != 0 && !a.Kept {
		s.keepRunner(a.Role)
	}
	if !a.Plain || s.waived.wary {
		return func(b []byte) []byte { return appendWhole(b, st, params) }
	}
	if !st.parsed {
		// Earlier statements are still being batched for one call as the role. Queue them first, or this statement's Parse would precede them, and
		// its error would be attributed to the first of them.
		s.endCall()
	}
	name := s.named(st)
	return func(b []byte) []byte { return appendExecute(b, name, params) }
}

// appendExecute appends an EXECUTE of the prepared statement name to b, with params as literals.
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

// appendWhole appends the text of st to b, with params as literals in place of $1, $2 and so on. Its simple scan suffices because mtm
// generated the text.
func appendWhole(b []byte, st *applyStmt, params [][]byte) []byte {
	for sql, i := st.sql, 0; i < len(sql); i++ {
		c := sql[i]
		switch quoted := sqltoken.Quoted(sql[i:]); {
		case quoted > 0:
			b, i = append(b, sql[i:i+quoted]...), i+quoted-1
			continue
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

// appendLiteral appends value to b as a dollar-quoted literal, or NULL for nil. Dollar quotes mean the same under every setting, and
// need no escaping.
func appendLiteral(b, value []byte) []byte {
	if value == nil {
		return append(b, "NULL"...)
	}
	tag := quoteTag(value)
	return append(append(append(append(append(b, tag...), '$'), value...), tag...), '$')
}

// quoteTag returns a dollar-quote delimiter, without its closing $, that does not occur in value.
func quoteTag(value []byte) []byte {
	tag := []byte("$")
	for bytes.Contains(value, tag) { // The tag is random, so that no crafted value can make this loop run long.
		tag = strconv.AppendUint([]byte("$q"), rand.Uint64(), 36)
	}
	return tag
}

// endCall queues the statements collected for one ordinary role, if there are any, as one call of the SQL function
// mtm.run_all, which runs them with that role's rights.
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
	// Statements are sent as soon as they total batchBytes, so twice that size means that the last one alone exceeds batchBytes. Turn off
	// PostgreSQL's messages about lock waits, each of which would quote that statement in full.
	if len(c.array) > 2*batchBytes {
		sql += noLockNoticesSQL
	}
	st := s.lasting(sql)
	st.formats = []int16{0, 1, 0}[:len(params)]
	s.queue(st, params, sentStmt{call: c.notes})
}

// callMark begins each statement of a batch that the SQL function mtm.run_all runs. PostgreSQL quotes a failed statement in the error's context,
// where the mark shows at which point mtm's own frames begin, so that they can be cut off.
const callMark = "/*mtm*/"

var (
	inContext = regexp.MustCompile(`/\*(\d+)\*/"\nPL/pgSQL function mtm\.[^\n]*(\n[^\n]*mtm\.[^\n]*)*$`)
	inQuery   = regexp.MustCompile(`/\*(\d+)\*/$`)
)

// blameTail is how many bytes at the end of an error's context or internal query are searched to find out which statement of a batch failed.
// PostgreSQL quotes the failed statement there, and mtm ends each with an SQL comment that has its position in the batch.
const blameTail = 1024

// blame returns the statement in a call of mtm.run_all that caused err, or the first statement if that is unknown. It also removes the call's own
// frames from err's context.
func blame(call []sentStmt, err *pgconn.PgError) sentStmt {
	n, _ := placeInCall(call, err)
	if users, _, found := strings.Cut(err.Where, callFrame); found {
		err.Where = strings.TrimSuffix(users, "\n")
	} else {
		err.Where = ""
	}
	return call[n]
}

// callFrame begins the frames of a call of mtm.run_all in a context.
const callFrame = `SQL statement "` + callMark

// placeInCall returns which statement in a call of mtm.run_all caused err, which may be a notice. n is 0 unless that is known.
func placeInCall(call []sentStmt, err *pgconn.PgError) (n int, known bool) {
	text, pattern := err.Where, inContext
	if !strings.Contains(text, callFrame) {
		text, pattern = err.InternalQuery, inQuery
	}
	if found := pattern.FindStringSubmatch(text[max(0, len(text)-blameTail):]); found != nil {
		if n, err := strconv.Atoi(found[1]); err == nil && n < len(call) {
			return n, true
		}
	}
	return 0, len(call) == 1
}

// tampered reports whether the error st shows that a user's function, such as an index's, has run PREPARE or DEALLOCATE in the worker's session. If
// so, the transaction is applied again without any named prepared statement.
func (s *Session) tampered(st *stmtError) bool {
	if s.waived.wary || st.err.Code != codePrepared && st.err.Code != codeNotPrepared {
		return false
	}
	s.waived.wary = true
	return s.forget() == nil
}

// revoked reports whether the error st may come from privileges that changed without replicated DDL. If so, it clears the cached table facts, so
// that the next attempt reads the privileges again.
func (s *Session) revoked(st *stmtError) bool {
	if st.err.Code != codeForbidden || s.waived.reread {
		return false
	}
	s.waived.reread = true
	s.cfg.Catalog.Changed()
	return true
}

// ddlRole is the non-superuser role with whose rights another node's DDL statement is replayed.
type ddlRole struct {
	Role uint32 `json:"role"` // Role is the role's OID on this node.
	Made bool   `json:"made"` // Made is set if the role has a permanent SECURITY DEFINER procedure to run the DDL in. If not, a slower way is used.
}

// ddlRunner looks up, or creates, the SECURITY DEFINER procedure (runner) that replays a DDL statement which login ran as role. trusted is true if
// the worker may run the statement itself, because login is empty or a superuser.
func (t *applyTxn) ddlRunner(login, role string) (r ddlRole, trusted bool, err error) {
	if login == "" {
		return r, true, nil
	}
	rows, err := t.rowsAgain("SELECT r FROM mtm.ddl_runner($1, $2) r WHERE r IS NOT NULL", login, role)
	if err != nil || len(rows) == 0 {
		return r, err == nil, err
	}
	if err := anybytes.Unmarshal([]byte(rows[0]), &r); err != nil {
		return r, false, fmt.Errorf("runner of role %s: %w", role, err)
	}
	r.Made = r.Made || t.makeRunner(r.Role)
	return r, false, nil
}

// keepRunner creates the permanent SECURITY DEFINER procedure that runs statements with role's rights, unless this session has already done so.
func (s *Session) keepRunner(role uint32) {
	if _, tried := s.runners.made[role]; !tried {
		s.runners.made[role] = s.makeRunner(role)
	}
}

// makeRunner tries to create the permanent SECURITY DEFINER procedure that runs statements with role's rights, and reports whether the role has one
// now. It has none while it is not committed. Statements then run correctly, but more slowly, and each call leaves a compiled procedure in the backend.
func (s *Session) makeRunner(role uint32) bool {
	if time.Now().Before(s.runners.pause) {
		return false
	}
	made, err := makeRunner(s.cfg, role)
	if err != nil {
		s.cfg.Log.Warn("could not create a procedure to apply changes as their role; they are applied more slowly for a minute", logkey.Err, err)
		s.runners.pause = time.Now().Add(makeRunnerPause)
	}
	return made
}

// makeRunner creates the SECURITY DEFINER procedure that runs statements with role's rights. It uses a separate connection, so that the procedure
// does not depend on the outcome of the transaction that first needs it.
func makeRunner(c *logrep.Config, role uint32) (bool, error) {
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
