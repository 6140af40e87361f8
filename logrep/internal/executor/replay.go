package executor

import (
	"fmt"
	"slices"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// A DDL statement arrives as these frames, in order: "mtm.ddl" with its text, the row changes that PostgreSQL made for it, the values that it
// computed (apply_fill.go), "mtm.report" with its effect, and "mtm.ddlend". The text is replayed at "mtm.ddl", after reading ahead to the other
// frames (replay_report.go). At "mtm.ddlend", the local effect is compared with the report. An origin of mtm's first release sends no report.

// ddlReplay is the state of the DDL statements that a transaction replays.
type ddlReplay struct {
	// ahead has the origin's results, read in advance, for the transaction's DDL statements that are not replayed yet. It is
	// nil before the first one.
	ahead []*ddlEnding
	// ending is the result that the outermost DDL statement being replayed had on its own node. It is kept until the definitions here have been
	// compared with it, since a difference fails the transaction.
	ending *ddlEnding
	last   ddltext.Message // last is the most recently replayed DDL statement that was not nested in another.
	bounds [][]byte        // bounds has the partition bounds that the DDL statement being replayed produced on its origin, as encoded boundsMessages.
	// attach is set while an ATTACH PARTITION is delayed until the partition bounds that it computed on its origin have arrived. An expression such
	// as FROM (CURRENT_DATE) could give other bounds here.
	attach bool
	// restore is the SQL, from mtm.begin_replay, that enables users' event triggers again after a DDL statement has been replayed.
	restore string
}

// ddlFrame handles one of the logical decoding messages by which a DDL statement is replicated: its text, the partition bounds, rows or column
// defaults that it computed on its origin, or the marker of its end.
func (t *applyTxn) ddlFrame(m *pgoutput.Logical) error {
	switch m.Prefix {
	case payload.PrefixDDL:
		return t.beginDDL(m.Content)
	case payload.PrefixDDLEnd:
		return t.endDDL()
	case payload.PrefixBounds:
		if t.skip > 0 {
			t.replay.bounds = append(t.replay.bounds, m.Content)
		}
	case payload.PrefixRows:
		t.mayRun(anyCode)
		return t.fill(m.Content)
	case payload.PrefixMissing:
		t.mayRun(anyCode)
		return t.fillMissing(m.Content)
	}
	return nil
}

// beginDDL replays the statement in an "mtm.ddl" message, unless it is nested in another DDL statement, whose replay runs it.
func (t *applyTxn) beginDDL(content []byte) error {
	ending, err := t.nextEnding()
	if err != nil {
		return err
	}
	if t.skip > 0 {
		t.skip++
		return nil
	}
	var d ddltext.Message
	if err := anybytes.Unmarshal(content, &d); err != nil {
		return fmt.Errorf("%w: mtm.ddl: %v", payload.ErrPayload, err)
	}
	if d.V != 1 {
		return &mtm.Error{Code: mtm.CodeNotSupported, Msg: fmt.Sprintf("DDL message version %d is not known", d.V),
			Hint: "Upgrade mtmd on this node."}
	}
	if ending.local {
		// Skip DDL that changed no permanent object. Rows that its functions wrote to replicated tables follow as ordinary changes.
		return nil
	}
	if t.fk == nil { // Recovery cannot refuse the transaction, and may need more room than its origin did.
		delete(d.Tuning, pgpool.TempFileLimit)
	}
	t.job.ddl.Store(true)
	t.replay.last, t.replay.ending = d, ending
	if err := t.refuseLostRows(ending); err != nil {
		return err
	}
	if err := t.beginReplay(); err != nil {
		return err
	}
	if err := t.replayText(d, ending.report); err != nil {
		return err
	}
	return t.checkWrites()
}

// replayText runs the DDL statement d here with the same effect as on its own node. That node's report, which may be nil, can supply other statements
// if d reads something that only it has, such as a temporary table, or call for edits, such as replacing 'now' with its time.
func (t *applyTxn) replayText(d ddltext.Message, report *ddltext.Report) error {
	text, bare := ddltext.WithoutRows(d.Text, d.Escapes())
	if !bare && !report.RowsFollow() {
		t.skip++
	}
	if switched, err := t.switchIndex(report); switched || err != nil {
		return err
	}
	if report != nil && report.Instead != nil {
		return t.runPrinted(report.Instead)
	}
	if t.replay.attach = text == ""; t.replay.attach {
		return nil
	}
	s := ddltext.ScanText(text, d.Escapes())
	if name, named := s.OwnedDatabase(); named && d.Database != "" {
		if name != d.Database {
			return nil // The ALTER DATABASE is about a database other than the replicated one in which it ran, so skip it.
		}
		here, err := t.rows("SELECT pg_catalog.current_database()")
		if err != nil {
			return err
		}
		d.Text = s.Edited([]ddltext.Edit{{First: 2, Last: 2, Text: postgres.QuoteIdent(here[0])}})
		return t.runDDL(d)
	}
	if d.LiftLibrarySetting(s) {
		s = ddltext.ScanText(d.Text, d.Escapes())
	}
	if len(d.LocalDatabases) > 0 && len(s.NamedDatabases()) > 0 {
		return t.runOnDatabases(d, s)
	}
	d.AddSettings(s, report)
	edits := report.Edits(s, d.Now, t.replay.ending.empties())
	clauses := s.LibraryClauseEdits()
	if edit, needed := s.RoleClauseEdit(); needed {
		clauses = append(clauses, edit)
	}
	if len(clauses) > 0 && report != nil {
		d.Text = s.Edited(append(edits, clauses...))
		return t.runConfigured(d, report)
	}
	d.Text = s.Edited(edits)
	return t.runDDL(d)
}

// configureSQL gives the routine that report $1 describes the SET clauses that it has on the origin.
const configureSQL = `UPDATE pg_catalog.pg_proc SET proconfig = nullif(ARRAY(SELECT pg_catalog.jsonb_array_elements_text(nullif($1::pg_catalog.jsonb -> 'configured', 'null'))), '{}')
	WHERE oid = (SELECT mtm.find_object('pg_catalog.pg_proc', name) FROM pg_catalog.jsonb_to_recordset($1::pg_catalog.jsonb -> 'parts') p (name pg_catalog.text, part pg_catalog.text)
		WHERE part = 'routine') AND mtm.is_own(xmin)`

// runConfigured runs a statement that creates or alters a routine, whose SET clauses were edited, and then restores those.
func (t *applyTxn) runConfigured(d ddltext.Message, report *ddltext.Report) error {
	err := t.runDDL(d)
	if err == nil {
		_, err = t.rows(configureSQL, report.Raw)
	}
	return err
}

// runOnDatabases runs a statement that names databases, such as GRANT ON DATABASE. It leaves out each database that is not replicated
// and does not exist on this node.
func (t *applyTxn) runOnDatabases(d ddltext.Message, s ddltext.Text) error {
	var kept []string
	for _, name := range s.NamedDatabases() {
		missing, err := t.rows(`SELECT n FROM CAST($1::pg_catalog.text AS pg_catalog.name) n
			WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_database WHERE datname OPERATOR(pg_catalog.=) n)`, name)
		if err != nil {
			return err
		}
		if len(missing) == 0 || !slices.Contains(d.LocalDatabases, missing[0]) {
			kept = append(kept, postgres.QuoteIdent(name))
		}
	}
	if len(kept) == 0 {
		return nil
	}
	d.Text = s.WithDatabases(" " + strings.Join(kept, ", ") + " ")
	return t.runDDL(d)
}

// runPrinted runs SQL that was generated to reproduce a DDL statement's result, where its text could give another result here. The SQL runs with that
// statement's rights, and needs only the tuning among the client's settings.
func (t *applyTxn) runPrinted(statements []string) error {
	if len(statements) == 0 {
		return nil
	}
	last := t.replay.last
	return t.runDDL(ddltext.Message{Text: strings.Join(statements, ";\n"), Role: last.Role, SessionUser: last.SessionUser, Tuning: last.Tuning})
}

// endDDL handles the "mtm.ddlend" message that ends a replicated DDL statement. For the outermost statement, it gives new partitions the
// bounds that were computed on the origin, which arrive after the statement's text. It then compares the resulting object definitions with
// those that the origin reported.
func (t *applyTxn) endDDL() error {
	if t.skip = max(t.skip-1, 0); t.skip > 0 {
		return nil
	}
	r := &t.replay
	attach := r.attach
	r.attach = false
	var err error
	if r.bounds != nil {
		err = t.followBounds()
	} else if attach {
		// An event trigger on the origin normally sends the partition bounds computed there. None ran, so replay the
		// ATTACH PARTITION as it was written.
		err = t.runDDL(r.last)
	}
	if err != nil {
		return err
	}
	return t.checkEffect()
}
