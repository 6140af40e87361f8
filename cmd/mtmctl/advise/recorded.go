package advise

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/base/obstacle"
)

// The extension's own view, whatever else has its name. Version 1.9 added the column toplevel and pg_stat_statements_info.
const extensionSQL = `SELECT c.relnamespace::regnamespace::text, EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'toplevel')
	FROM pg_extension e JOIN pg_depend d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
	JOIN pg_class c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
	WHERE e.extname = 'pg_stat_statements' AND c.relname = 'pg_stat_statements'`

const trackingSQL = `SELECT dealloc > 0, current_setting('pg_stat_statements.track') = 'none' OR current_setting('compute_query_id') = 'off',
	NOT current_setting('pg_stat_statements.track_utility')::bool FROM %s.pg_stat_statements_info`

// Nested statements are left out: their functions are read in the catalog, or belong to mtm or an extension.
// queryid is NULL where the text is hidden.
const recordedSQL = `SELECT pg_get_userbyid(userid), CASE WHEN queryid IS NOT NULL THEN coalesce(query, '') END, calls FROM %s.pg_stat_statements
	WHERE toplevel AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) ORDER BY calls DESC, query COLLATE "C"`

const (
	allStatements = "the application's statements"
	thenRun       = ", run the application, and repeat"
	preload       = "add it to shared_preload_libraries, restart PostgreSQL"
)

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
	var role string
	var text *string
	var calls int64
	hidden := 0
	rows, _ := tx.Query(ctx, fmt.Sprintf(recordedSQL, schema)) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&role, &text, &calls}, func() error {
		if text == nil {
			hidden++
		} else {
			s.matchRecorded(role, *text, calls)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if hidden > 0 {
		s.gap(StatementsHidden, count(hidden, "statement")+" of other roles", "connect as a member of pg_read_all_stats")
	}
	if s.onNode() {
		s.gap(OtherNodes, "statements that ran on other nodes", "repeat on each node")
		what := "statements of mtmd's role " + s.mtmdRole
		if s.mtmd == sharedRole {
			what += " that look like mtmd's"
		}
		s.gap(MtmdRole, what, "if the application uses that role, give it another")
	}
	return nil
}

func (s *survey) matchRecorded(role, text string, calls int64) {
	statements, ok := sentStatements(text)
	if len(statements) > 0 && statements[0].mentions(obstacle.Mark) {
		return
	}
	if s.onNode() && len(statements) > 0 {
		by := anyRole
		if role == s.mtmdRole {
			by = s.mtmd
		}
		if statements = ofClients(statements, by); statements == nil {
			return
		}
	}
	s.statements++
	kinds := kindsOf(statements)
	if calls <= 1 && slices.ContainsFunc(statements, migrates) { // what is refused would fail in the next database that is migrated
		s.oneOff++
		kinds = onlyRefusals(kinds)
	}
	s.match("statement "+shorten(text), kinds, ok && text != "") // empty: the file of texts is lost
}

func (s *survey) readTracking(ctx context.Context, tx pgx.Tx, schema string) error {
	var evicted, off, noUtility bool
	if err := tx.QueryRow(ctx, fmt.Sprintf(trackingSQL, schema)).Scan(&evicted, &off, &noUtility); err != nil {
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
