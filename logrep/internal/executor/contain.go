package executor

import (
	"fmt"
	"maps"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/logrep/internal/postgres"
)

// This file contains DDL that no kept runner can replay (runners.go), and cleanses a session afterwards.
//
// A worker has logged in as a superuser, and whatever runs in it can go back to that, by RESET SESSION AUTHORIZATION: but not inside a
// function that is SECURITY DEFINER, where PostgreSQL forbids it, at any depth. The transaction makes such a function, and drops it again.
//
// Code of a client's can change what the session does next: settings (search_path leads to operators of his, client_encoding changes where
// a literal ends), prepared statements, temporary objects, which come before PostgreSQL's. So after each text the settings are put
// right, temporary objects are an error (secure) and prepared statements are dropped. When the transaction is over everything is forgotten (Cleanse).

// runner makes a function by which texts run as role.
func (t *applyTxn) runner(role string) string {
	f := postgres.QuoteIdent("mtm", fmt.Sprintf("run %s %d", t.job.GID, t.nrunner))
	t.nrunner++
	t.sendOnce("CREATE FUNCTION "+f+"(pg_catalog.text) RETURNS pg_catalog.void LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN EXECUTE $1; END'", sentStmt{})
	t.sendOnce("REVOKE ALL ON FUNCTION "+f+"(pg_catalog.text) FROM PUBLIC", sentStmt{})
	t.sendOnce("ALTER FUNCTION "+f+"(pg_catalog.text) OWNER TO "+postgres.QuoteIdent(role), sentStmt{})
	return f
}

// unaltered is an error if runner f is not what it was: its owner could have made it SECURITY INVOKER. It looks nothing up in search_path.
func unaltered(f, role string) string {
	return "DO " + mtm.QuoteLiteral("BEGIN IF NOT EXISTS (SELECT FROM pg_catalog.pg_proc p WHERE p.oid OPERATOR(pg_catalog.=) pg_catalog.to_regprocedure("+
		mtm.QuoteLiteral(f+"(pg_catalog.text)")+") AND p.prosecdef AND p.proowner OPERATOR(pg_catalog.=) pg_catalog.to_regrole("+mtm.QuoteLiteral(postgres.QuoteIdent(role))+
		")) THEN RAISE EXCEPTION USING ERRCODE = '42501', MESSAGE = 'a function of mtm was altered'; END IF; END")
}

// secure puts right what matters for the safety of the statements that follow. Nothing in it is looked up in search_path before that is right.
const secure = `DO 'BEGIN PERFORM pg_catalog.set_config(''search_path'', '''', true), pg_catalog.set_config(''client_encoding'', NULL, true), ` +
	`pg_catalog.set_config(''standard_conforming_strings'', ''on'', true), pg_catalog.set_config(''DateStyle'', ''ISO, MDY'', true), ` +
	`pg_catalog.set_config(''IntervalStyle'', ''postgres'', true), pg_catalog.set_config(''TimeZone'', ''UTC'', true), ` +
	`pg_catalog.set_config(''lc_monetary'', ''C'', true), pg_catalog.set_config(''row_security'', ''off'', true); EXECUTE ''CLOSE ALL''; ` +
	`IF pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) 0 THEN RAISE EXCEPTION USING ERRCODE = ''0A000'', ` +
	`MESSAGE = ''a function created temporary objects while another node applied the transaction''; END IF; END'`

// discard is DISCARD ALL but for the prepared statements, and the plans, which PostgreSQL verifies before each use. Those of mtm's event triggers take
// longer to make than a DDL statement to run.
const discard = "CLOSE ALL; SET SESSION AUTHORIZATION DEFAULT; RESET ALL; " + ownPath + "; " + pgpool.EventTriggersOn + "; UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES; " +
	"SELECT pg_catalog.pg_advisory_unlock_all()"

// Cleanse gives a session that ran texts of clients its own state back. Nothing else may run in it before.
func (s *Session) Cleanse() error {
	r := &s.runners
	restored := !r.called || !s.tainted && s.simple("SELECT mtm.restore_session()") == nil
	r.called = false
	maps.DeleteFunc(r.made, func(_ uint32, made bool) bool { return !made })
	if restored && !s.tainted && (!r.used || s.prepared() <= runnerStmts) {
		return nil
	}
	if err := s.simple(discard); err != nil {
		return &BrokenError{err}
	}
	if err := s.forgetOutdated(); err != nil { // quirks stay: what is learned twice would be tried for ever
		return &BrokenError{err}
	}
	s.tainted, r.used = false, false
	return nil
}
