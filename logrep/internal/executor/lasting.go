package executor

import (
	"maps"
	"strconv"

	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/logrep/internal/postgres"
)

// A lasting statement names no table or type of a user, so no DDL outdates it. It stays prepared when the others are dropped after DDL: to plan
// factsSQL takes longer than to replay a statement.
//
// The code that DDL runs may have replaced a lasting statement. SQL cannot make a statement that counts as prepared by the protocol, so those that
// count so are the session's own.

// The prefixes of the names of prepared statements, which end with a number.
const (
	usualName   = "mtm_"
	lastingName = "mtm_lasting_"
)

// madeBySQL has a row for each prepared statement of the session. It looks nothing up in search_path.
const madeBySQL = "SELECT from_sql FROM pg_catalog.pg_prepared_statement()"

// lasting is statement for a lasting one.
func (s *Session) lasting(sql string) *applyStmt {
	st := s.statement(sql)
	st.lasting = true
	return st
}

// rowsAgain is rows for a lasting query. What is queued goes out in the same write.
func (s *Session) rowsAgain(sql string, params ...string) ([]string, error) {
	var rows []string
	s.queue(s.lasting(sql), postgres.Texts(params), collecting(&rows))
	err := s.drain()
	return rows, err
}

// prepared is how many prepared statements the session has at most.
func (s *Session) prepared() int { return s.nstmt + s.nlasting }

// forgetOutdated is forget, except that it keeps the lasting statements if PostgreSQL has exactly those.
func (s *Session) forgetOutdated() error {
	s.rels = map[string]*applyRel{}
	maps.DeleteFunc(s.texts, func(_ string, st *applyStmt) bool { return !st.lasting || !st.parsed })
	for n := range s.nstmt {
		s.fe.SendClose(&pgproto3.Close{ObjectType: 'S', Name: usualName + strconv.Itoa(n+1)})
	}
	left, replaced := 0, false
	s.sendOnce(madeBySQL, sentStmt{row: func(values [][]byte) { left, replaced = left+1, replaced || string(values[0]) != "f" }})
	if err := s.drainToReady(); err != nil {
		return err
	}
	if replaced || left != len(s.texts) {
		return s.forget()
	}
	s.fresh, s.nstmt = s.fresh[:0], 0
	return nil
}
