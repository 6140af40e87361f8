package lockwait

import (
	"context"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
)

// question is a statement about waits.
type question struct {
	name, sql string
	try       []string // parameters that do no harm
}

// Questions are the statements that a Session prepares. It can ask the others too, but those are planned each time.
type Questions []*question

var (
	// Conflicts are the questions of all methods of Session but Standings.
	Conflicts = Questions{askBlockers, askHolder, askWorking, askRuns, askCancel, askTerminate}
	// Standings are those of Session.Standings and Session.Cancel.
	Standings = Questions{askStanding, askCancel}
)

// Session asks over one connection, for one goroutine at a time.
type Session struct {
	Conn     *pgconn.PgConn
	prepared Questions
}

// Prepare makes the plans of questions, and uses each once: then they need few catalogs, and get past who locks those.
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

// number reads a value of an answer. NULL is 0.
func number(value []byte) int64 {
	n, _ := strconv.ParseInt(string(value), 10, 64)
	return n
}

// is reads a boolean of an answer. NULL is false.
func is(value []byte) bool { return string(value) == "t" }
