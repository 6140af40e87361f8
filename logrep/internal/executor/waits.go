package executor

import (
	"regexp"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
)

// waitSite knows in which table a session waits for a lock, so that the loser of a conflict can be told. It needs no query: PostgreSQL sends the
// answers to all earlier statements with its notice of a wait, so the statement that waits is the one whose answer is being read. pg_locks would not
// do, because a wait for a unique key has no lock that names a table, and an OID of another database has no name for the lock monitor.
type waitSite struct {
	table atomic.Pointer[string] // nil: unknown
	only  atomic.Pointer[string] // the table of all statements in flight that have one, or nil if they have several; it stands in for a notice
	tell  func()                 // is called for each wait, after table is set; may be nil

	answering *sentStmt // whose answer is being read; nil: that of a simple query, or none. Only the session's goroutine uses it.
}

// WaitsIn returns the table, as schema.name, in which the session waits for a lock. It is empty if that is unknown, and means nothing unless the
// session waits. Any goroutine may call it. s may be nil.
func (s *Session) WaitsIn() string {
	if s == nil {
		return ""
	}
	if table := s.waits.table.Load(); table != nil {
		return *table
	}
	return ""
}

// lockedTable returns the table whose rows the statement locks, or nil.
func (n *sentStmt) lockedTable() *string {
	switch {
	case n.fk != nil:
		return &n.fk.Table
	case n.rel != nil:
		return &n.rel.plain
	}
	return n.locks
}

// sending notes the statements that are in flight.
func (w *waitSite) sending(sent []sentStmt) {
	var only *string
	several := false
	add := func(n *sentStmt) {
		if table := n.lockedTable(); table != nil {
			only, several = table, several || only != nil && *only != *table
		}
	}
	for i := range sent {
		add(&sent[i])
		for k := range sent[i].call {
			add(&sent[i].call[k])
		}
	}
	if several {
		only = nil
	}
	w.only.Store(only)
	w.table.Store(only)
}

// noticed takes a notice that has arrived among the answers.
func (w *waitSite) noticed(n *pgconn.Notice) {
	switch {
	case n.Code != "00000":
	case strings.Contains(n.Message, postgres.WaitNotice):
		var table *string
		if note := w.answering; note != nil && note.call != nil {
			table = blamedTable(note.call, n)
		} else if note != nil {
			table = note.lockedTable()
		}
		w.report(table)
	case strings.Contains(n.Message, postgres.AcquiredNotice):
		w.table.Store(w.only.Load())
	}
}

// blamedTable returns the table of the statement in a call of mtm.run_all that n is about, or nil.
func blamedTable(call []sentStmt, n *pgconn.Notice) *string {
	if i, known := placeInCall(call, (*pgconn.PgError)(n)); known {
		return call[i].lockedTable()
	}
	return nil
}

// waitContext finds the table in the first line of a notice's context, such as: while updating tuple (0,1) in relation "accounts".
var waitContext = regexp.MustCompile(`\x00Wwhile [^"\x00]* in relation "([^\x00]+?)"[\n\x00]`)

// noticedEarly takes the beginning of a notice of a wait that has arrived during a write. No answer has been read then, so the table is the only one
// in flight, or else the one that PostgreSQL names, without its schema.
func (w *waitSite) noticedEarly(head []byte) {
	table := w.only.Load()
	if found := waitContext.FindSubmatch(head); table == nil && found != nil {
		table = new(string(found[1]))
	}
	w.report(table)
}

func (w *waitSite) report(table *string) {
	if w.table.Store(table); w.tell != nil {
		w.tell()
	}
}
