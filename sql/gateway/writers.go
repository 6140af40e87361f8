package gateway

import (
	"slices"
	"strings"

	"mtm/sql/statement"
)

// A read runs under the guard, and again in a block if PostgreSQL says that it writes. A function must not be run so: it may keep that error to
// itself, and what it writes would be lost; or it did by then what no rollback undoes, such as an advisory lock or a call over dblink, and
// would do it twice. So reads that call a function which may write have a block at once; so have those that reach one
// through views, policies or other functions (routines.go).

// writers are the functions that may write, as statement.CalledAs has them, with the empty one for calls that are not known by name; as of what
// Config.Catalog gave.
type writers struct {
	catalog any
	names   map[string]bool
}

// writersText asks for them: each behind a character that none has, and that one if there are none. Those in C neither trap errors nor call others.
const writersText = "SELECT pg_catalog.concat(pg_catalog.chr(1), pg_catalog.string_agg(DISTINCT CASE WHEN proname::pg_catalog.text OPERATOR(pg_catalog.~) '[^ -~]' " +
	"THEN '?' ELSE proname::pg_catalog.text END, pg_catalog.chr(1))) " +
	"FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid OPERATOR(pg_catalog.=) p.prolang " +
	"WHERE p.oid OPERATOR(pg_catalog.>=) 16384 AND provolatile OPERATOR(pg_catalog.=) 'v' AND lanname OPERATOR(pg_catalog.<>) ALL ('{c,internal}'::pg_catalog.name[]) " +
	"AND prorettype OPERATOR(pg_catalog.<>) ALL ('{trigger,event_trigger}'::pg_catalog.regtype[]::pg_catalog.oid[]) " +
	"AND pronamespace OPERATOR(pg_catalog.<>) ALL (SELECT oid FROM pg_catalog.pg_namespace WHERE nspname OPERATOR(pg_catalog.=) 'mtm')"

// markWriters marks those of stmts as writing that call such a function. tx is the session's state: in a block it does not matter.
func (s *session) markWriters(tx byte, stmts ...*statement.Statement) error {
	if tx != 'I' {
		return nil
	}
	for _, st := range stmts {
		if st != nil && st.Kind == statement.Read && !st.Wrote() && s.effectsOf(st)&(statement.Writes|statement.Emits) != 0 {
			st.MarkWrote()
		}
		if s.changesSessionLocks(st) { // it must not run under the guard first
			st.MarkWrote()
		}
		if st == nil || len(st.Calls) == 0 || st.Wrote() || s.srv.conf.Catalog == nil {
			continue
		}
		known, err := s.knownWriters()
		if err != nil {
			return err
		}
		if known == nil || slices.ContainsFunc(st.Calls, func(name string) bool { return known.names[name] }) {
			st.MarkWrote()
		}
	}
	return nil
}

// knownWriters asks PostgreSQL again if functions may have changed. nil: it does not say.
func (s *session) knownWriters() (*writers, error) {
	catalog := s.srv.conf.Catalog()
	known := s.srv.writers.Load()
	if known != nil && known.catalog == catalog {
		return known, nil
	}
	known = &writers{catalog: catalog}
	var st step
	var err error
	for range oursTries {
		if st, err = s.do(roleAsk, injWriters); err != nil || st.err == nil {
			break
		}
	}
	if err != nil || st.value == "" {
		return nil, err
	}
	if names := st.value[1:]; names != "" {
		known.names = map[string]bool{"": true}
		for name := range strings.SplitSeq(names, "\x01") {
			known.names[statement.CalledAs(name)] = true
		}
	}
	s.srv.writers.Store(known)
	return known, nil
}
