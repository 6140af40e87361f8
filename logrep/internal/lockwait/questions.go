package lockwait

import (
	"context"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
)

// question is a named SQL statement that inspects lock waits or signals a blocker.
type question struct {
	name, sql string
	try       []string // harmless parameters, with which Prepare runs the statement once
}

// Questions is a set of SQL statements about lock waits that a Session prepares in advance. Any statement outside the set is planned at each use.
type Questions []*question

var (
	// Conflicts has the statements that find out who blocks a session and what the blocker is doing, and that cancel or terminate the blocker.
	Conflicts = Questions{askBlockers, askHolder, askWorking, askRuns, askCancel, askTerminate}
	// Standings has the SQL statements for monitoring remote transactions that are applied before their commit: one finds out whether their sessions
	// block others or are blocked, and the others cancel or end one.
	Standings = Questions{askStanding, askCancel, askTerminate}
)

// Session inspects lock waits over one connection. It is not safe for concurrent use.
type Session struct {
	Conn     *pgconn.PgConn
	prepared Questions
}

// Prepare prepares questions on conn, and runs each once to fill the session's caches. The statements then read few catalogs, so they work even
// while another session locks those.
func Prepare(ctx context.Context, conn *pgconn.PgConn, questions Questions) (Session, error) {
	s := Session{conn, questions}
	if len(questions) == 0 {
		return s, nil
	}
	if err := postgres.Run(ctx, conn, "SET plan_cache_mode = force_generic_plan"); err != nil {
		return Session{}, err
	}
	for _, q := range questions {
		if _, err := conn.Prepare(ctx, q.name, q.sql, nil); err != nil {
			return Session{}, err
		}
		if _, err := s.ask(ctx, q, q.try...); err != nil {
			return Session{}, err
		}
	}
	return s, nil
}

func (s Session) ask(ctx context.Context, q *question, args ...string) ([][][]byte, error) {
	if !slices.Contains(s.prepared, q) {
		return postgres.Query(ctx, s.Conn, q.sql, args...)
	}
	res := s.Conn.ExecPrepared(ctx, q.name, postgres.Texts(args), nil, nil).Read()
	return res.Rows, res.Err
}

// number parses an integer column of a query result. NULL counts as 0.
func number(value []byte) int64 {
	n, _ := strconv.ParseInt(string(value), 10, 64)
	return n
}

// is parses a boolean column of a query result. NULL counts as false.
func is(value []byte) bool { return string(value) == "t" }
