package advise

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/text/units"
	"mtm/sql/obstacle"
)

// The extension's own view, whatever else has its name. Version 1.9 added the column toplevel and pg_stat_statements_info.
const extensionSQL = `SELECT c.relnamespace::regnamespace::text, EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'toplevel')
	FROM pg_extension e JOIN pg_depend d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
	JOIN pg_class c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
	WHERE e.extname = 'pg_stat_statements' AND c.relname = 'pg_stat_statements'`

const trackingSQL = `SELECT dealloc > 0, current_setting('pg_stat_statements.track') = 'none' OR current_setting('compute_query_id') = 'off',
	NOT current_setting('pg_stat_statements.track_utility')::bool, extract(epoch FROM clock_timestamp() - stats_reset)::float8 FROM %s.pg_stat_statements_info`

// Nested statements are left out: their functions are read in the catalog, or belong to mtm or an extension.
// queryid is NULL where the text is hidden.
const recordedSQL = `SELECT pg_get_userbyid(userid), CASE WHEN queryid IS NOT NULL THEN coalesce(query, '') END, calls::float8,
	mean_exec_time, stddev_exec_time, max_exec_time FROM %s.pg_stat_statements
	WHERE toplevel AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) ORDER BY calls DESC, query COLLATE "C"`

const (
	allStatements = "the application's statements"
	thenRun       = ", run the application, and repeat"
	preload       = "add it to shared_preload_libraries, restart PostgreSQL"
)

// recorded is what pg_stat_statements has counted of a statement.
type recorded struct {
	Role                     string
	Calls                    float64
	Mean, Deviation, Longest float64 // milliseconds
	all                      *runs   // of its shape
}

func (r *recorded) repeats() bool { return r.all.count > 1 }

// ranOnTables reports whether src is a recorded statement that uses a table of the users, or calls one of their routines.
func (s *survey) ranOnTables(src *source) bool {
	return src.recorded != nil && (anywhere(src.statements, s.tables.uses) || slices.ContainsFunc(src.callees(), func(name string) bool { return s.routines[name] }))
}

// readRecorded reads pg_stat_statements. It may leave the transaction aborted.
func (s *survey) readRecorded(ctx context.Context, tx pgx.Tx) error {
	var schema string
	var current bool
	switch err := tx.QueryRow(ctx, extensionSQL).Scan(&schema, &current); {
	case errors.Is(err, pgx.ErrNoRows):
		s.gap(StatementsAbsent, allStatements+", since this database lacks pg_stat_statements", preload+", CREATE EXTENSION pg_stat_statements"+thenRun)
		return nil
	case err != nil:
		return err
	case !current:
		s.gap(StatementsAbsent, allStatements+", since pg_stat_statements is older than 1.9", "run ALTER EXTENSION pg_stat_statements UPDATE")
		return nil
	}
	err := s.readTexts(ctx, tx, schema)
	if err == nil {
		err = s.readTracking(ctx, tx, schema)
	}
	switch failure, ok := errors.AsType[*pgconn.PgError](err); {
	case ok && failure.Code == "55000":
		s.gap(StatementsNotPreloaded, allStatements+", since pg_stat_statements is not preloaded", preload+thenRun)
	case ok && failure.Code == "42501":
		s.gap(StatementsHidden, "pg_stat_statements: "+failure.Message, "grant that, or connect as a superuser")
	default:
		return err
	}
	return nil
}

func (s *survey) readTexts(ctx context.Context, tx pgx.Tx, schema string) error {
	var r recorded
	var text *string
	hidden := 0
	s.shapes = map[[2]string]*runs{}
	rows, _ := tx.Query(ctx, fmt.Sprintf(recordedSQL, schema)) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&r.Role, &text, &r.Calls, &r.Mean, &r.Deviation, &r.Longest}, func() error {
		if text == nil {
			hidden++
		} else {
			s.addRecorded(r, *text)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if hidden > 0 {
		s.gap(StatementsHidden, units.Count(hidden, "statement")+" of other roles", "connect as a member of pg_read_all_stats")
	} else if !slices.ContainsFunc(s.sources, s.ranOnTables) {
		s.gap(statementsNone, allStatements+", since none that is recorded uses its tables", "run the application, and repeat")
	}
	if s.onNode() {
		s.gap(OtherNodes, "statements that ran on other nodes", "repeat on each node")
		what := "statements of mtmd's role " + s.mtmdRole
		if s.mtmd == sharedRole {
			what += " that look like mtmd's"
		}
		s.gap(MtmdRole, what, "give the application a role of its own")
	}
	return nil
}

func (s *survey) addRecorded(r recorded, text string) {
	statements, ok := sentStatements(text)
	if strings.Contains(text, obstacle.Mark) {
		return
	}
	if s.onNode() && len(statements) > 0 {
		by := anyRole
		if r.Role == s.mtmdRole {
			by = s.mtmd
		}
		if statements = ofClients(statements, by); statements == nil {
			return
		}
	}
	key := [2]string{r.Role, shape(statements)}
	if !ok {
		key[1] = text
	}
	if s.shapes[key] == nil {
		s.shapes[key] = &runs{object: ofStatement + shorten(text)}
		s.statements++
	}
	r.all = s.shapes[key]
	r.all.add(r.Calls, r.Mean, r.Deviation, r.Longest)
	// A constant may matter, as the value of a SET does, so each text is read. It is empty if the file of texts is lost.
	s.sources = append(s.sources, &source{object: ofStatement + shorten(text), statements: statements, whole: ok && text != "", recorded: &r})
}

func (s *survey) readTracking(ctx context.Context, tx pgx.Tx, schema string) error {
	var evicted, off, noUtility bool
	if err := tx.QueryRow(ctx, fmt.Sprintf(trackingSQL, schema)).Scan(&evicted, &off, &noUtility, &s.recordedFor); err != nil {
		return err
	}
	if off {
		s.gap(StatementsNotTracked, allStatements+", since tracking is off", "set pg_stat_statements.track = top and compute_query_id = auto"+thenRun)
	} else if noUtility {
		s.gap(StatementsNotTracked, "BEGIN, SET, DO, NOTIFY and DDL", "set pg_stat_statements.track_utility = on"+thenRun)
	}
	if evicted {
		s.gap(StatementsEvicted, "rare statements that pg_stat_statements has evicted", "raise pg_stat_statements.max, reset the statistics"+thenRun)
	}
	return nil
}
