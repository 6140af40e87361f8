package rowclaim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/pgpool"
	"mtm/logrep"
	"mtm/logrep/internal/postgres"
)

const (
	// queryLimit bounds a query that reads or locks rows of a user's table. Even planning it may run a function of the table's owner.
	queryLimit = 3 * time.Second
	// lockLimit is the lock_timeout of mtm's own queries on a table in which a client is locking rows, as to read their keys. Only a stronger
	// request, such as DDL's, that is queued behind the client's transaction can block them, so they fail instead of waiting in vain.
	lockLimit = 10 * time.Millisecond
	// idleLimit is how long a session stays open without use.
	idleLimit = 30 * time.Second
)

// session is a connection that is opened on demand. An ordinary role's code may run in it, so it is closed after any error.
type session struct {
	cfg       logrep.Config
	statement string        // the SQL that each new connection prepares, under the name in the constant prepared
	limit     time.Duration // the time limit of one query
	conn      *pgconn.PgConn
}

const prepared = "mtm_rows"

// run sends the batch that fill builds. If an existing connection turns out to have ended, it sends the batch again on a new one.
func (s *session) run(ctx context.Context, fill func(*pgconn.Batch)) ([]*pgconn.Result, error) {
	old := s.conn != nil
	results, err := s.try(ctx, fill)
	if err != nil && old && !pgconn.Timeout(err) && (pgpool.SQLState(err) == "" || strings.HasPrefix(pgpool.SQLState(err), "57P")) {
		return s.try(ctx, fill)
	}
	return results, err
}

func (s *session) try(ctx context.Context, fill func(*pgconn.Batch)) (results []*pgconn.Result, err error) {
	defer func() {
		if err != nil {
			s.close()
		}
	}()
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, 2*s.limit)
	defer cancel()
	var batch pgconn.Batch
	fill(&batch)
	pid := s.conn.PID()
	if results, err = s.conn.ExecBatch(limited, &batch).ReadAll(); pgconn.Timeout(err) && ctx.Err() == nil {
		err = errors.Join(err, s.cfg.Terminate(ctx, pid))
	}
	return results, err
}

func (s *session) open(ctx context.Context) (err error) {
	if s.conn != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*queryLimit)
	defer cancel()
	s.conn, err = s.cfg.Connect(ctx, pgpool.Rows, map[string]string{
		"statement_timeout": postgres.Milliseconds(s.limit), "lock_timeout": postgres.Milliseconds(lockLimit), "synchronous_commit": "off",
		"plan_cache_mode": "force_generic_plan", "enable_seqscan": "off", "max_parallel_workers_per_gather": "0",
		"constraint_exclusion": "off",
	})
	if err == nil {
		_, err = s.conn.Prepare(ctx, prepared, s.statement, nil)
	}
	return err
}

func (s *session) close() {
	if s.conn != nil {
		postgres.CloseConn(s.conn)
		s.conn = nil
	}
}

// array formats list as a PostgreSQL array literal. The elements must have no quotes or backslashes.
func array[T comparable](list []T) []byte {
	b := []byte{'{'}
	for i, element := range list {
		if i > 0 {
			b = append(b, ',')
		}
		b = fmt.Appendf(b, `"%v"`, element)
	}
	return append(b, '}')
}
