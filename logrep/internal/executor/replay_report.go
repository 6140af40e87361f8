package executor

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/mtm"
	"mtm/internal/process/logkey"
	"mtm/internal/text/anybytes"
	"mtm/logrep/internal/ddltext"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/payload"
	"mtm/logrep/pgoutput"
)

// ddlEnding is the result that a DDL statement had on its origin. The messages with that result follow the statement, so they are read ahead, before
// the statement is replayed.
type ddlEnding struct {
	// report describes the object definitions that the DDL statement produced on its origin, and how to replay it. It is nil if none was sent.
	report *ddltext.Report
	filled []ddltext.TableName // filled lists the tables whose rows the DDL computed. Results could differ here, so the sent rows replace the local ones.
	local  bool                // local is set if the DDL statement affected only temporary objects, or no object, and so is not replayed.
	ended  bool
}

// empties reports whether to empty the tables that a DDL statement rewrites with computed values (report.Emptied), as ALTER COLUMN TYPE with USING
// does, before it is replayed. The replay then computes nothing, and the origin's resulting rows are inserted afterwards. That is done only if the
// origin has sent the rows of all those tables.
func (e *ddlEnding) empties() bool {
	return e.report != nil && len(e.report.Emptied) > 0 &&
		!slices.ContainsFunc(e.report.Emptied, func(name ddltext.TableName) bool { return !slices.Contains(e.filled, name) })
}

// nextEnding returns the result that the next DDL statement had on its origin. Results follow their statements, so the first call reads all of the
// transaction's messages in a separate pass, and collects the results of all statements.
func (t *applyTxn) nextEnding() (*ddlEnding, error) {
	r := &t.replay
	if r.ahead == nil {
		in, err := payload.Open(t.job.Payload, t.cfg.Spills)
		if err != nil {
			return nil, err
		}
		defer in.Close()
		if r.ahead, err = readEndings(in); err != nil {
			return nil, err
		}
	}
	if len(r.ahead) == 0 {
		return nil, fmt.Errorf("%w: the number of DDL statements changed between two reads", payload.ErrPayload)
	}
	next := r.ahead[0]
	r.ahead = r.ahead[1:]
	return next, nil
}

func readEndings(in *payload.Reader) (all []*ddlEnding, _ error) {
	var parser pgoutput.Parser
	for {
		f, err := in.Next()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return nil, err
		}
		if f.Kind != 'M' {
			continue
		}
		parsed, err := parser.Parse(f.Kind, f.Body)
		if err != nil {
			return nil, err
		}
		if m := parsed.(*pgoutput.Logical); m.Prefix == payload.PrefixDDL {
			all = append(all, &ddlEnding{})
		} else if len(all) > 0 && !all[len(all)-1].ended {
			if err := all[len(all)-1].take(m); err != nil {
				return nil, fmt.Errorf("%w: %s: %v", payload.ErrPayload, m.Prefix, err)
			}
		}
	}
}

func (e *ddlEnding) take(m *pgoutput.Logical) error {
	switch m.Prefix {
	case payload.PrefixDDLEnd:
		scope := string(m.Content)
		e.ended, e.local = true, scope == payload.ScopeTemporary || scope == payload.ScopeNothing
	case payload.PrefixRows:
		var rows struct {
			Head  ddltext.TableName `json:"head"`
			First bool              `json:"first"`
		}
		if err := anybytes.Unmarshal(m.Content, &rows); err != nil || !rows.First {
			return err
		}
		e.filled = append(e.filled, rows.Head)
	case payload.PrefixReport:
		report := &ddltext.Report{Raw: string(m.Content)}
		if err := anybytes.Unmarshal(m.Content, report); err != nil || report.V != 1 {
			// The origin's report of what the DDL statement produced is ignored if its format is newer than this release. The statement is then
			// replayed from its text alone, and the result is not compared with the origin's.
			return err
		}
		e.report = report
	}
	return nil
}

// beginReplay prepares to replay a DDL statement: it empties the tables whose rewritten rows will be copied from the statement's own node, and turns
// off users' event triggers. It does nothing if that node runs mtm's first release, or if the statement fires no event triggers: it could be ALTER
// EVENT TRIGGER, which turning them back on would undo.
func (t *applyTxn) beginReplay() error {
	d, e := t.replay.last, t.replay.ending
	if e.report == nil && (d.Now == "" || !ddltext.ScanText(d.Text, d.Escapes()).FiresEventTriggers()) {
		return nil
	}
	if e.empties() {
		for _, name := range e.report.Emptied {
			if err := t.empty(newApplyRel(pgoutput.Relation{Schema: name.Schema, Name: name.Name}, 0)); err != nil {
				return err
			}
		}
		// Triggers were turned off to delete the rows that the DDL would rewrite. Restore them, because the DDL must see the real definitions.
		if err := t.beforeMessage(); err != nil {
			return err
		}
	}
	// Mark as valid the CHECK constraints that the DDL validated on its own node, since validating them here might give another result.
	if err := t.takeForValid(e.report); err != nil {
		return err
	}
	runsCode := strconv.AppendBool(nil, e.report != nil && e.report.RunsCode)
	t.queue(t.lasting("SELECT mtm.begin_replay($1)"), [][]byte{runsCode}, sentStmt{row: func(row [][]byte) { t.replay.restore = string(row[0]) }})
	return nil
}

func (t *applyTxn) takeForValid(report *ddltext.Report) error {
	if report == nil || len(report.Validated) == 0 {
		return nil
	}
	_, err := t.rows("SELECT mtm.take_for_valid($1)", report.Raw)
	return err
}

// checkWrites refuses a replayed DDL statement if functions that it called have written to a table on this node, unless the origin sent that table's
// resulting rows, which replace the local ones. Such functions may write different rows on each node.
func (t *applyTxn) checkWrites() error {
	e := t.replay.ending
	if e.report == nil || !e.report.RunsCode {
		return nil
	}
	written, err := t.rowsAgain("SELECT mtm.replay_wrote()")
	if err != nil {
		return err
	}
	var differences []string
	for _, row := range written {
		var name ddltext.TableName
		if err := anybytes.Unmarshal([]byte(row), &name); err != nil {
			return err
		}
		if !slices.Contains(e.filled, name) {
			differences = append(differences, "it wrote to table "+postgres.QuoteIdent(name.Schema, name.Name)+" here only")
		}
	}
	return t.refuseIfDifferent(e.report, differences)
}

// checkEffect ends the replay of a DDL statement, and compares the resulting definitions with the origin's report. A second call does nothing.
func (t *applyTxn) checkEffect() error {
	if t.replay.ending == nil {
		return nil
	}
	if err := t.drain(); err != nil { // for the answer of mtm.begin_replay, if nothing was replayed
		return err
	}
	e, restore := t.replay.ending, t.replay.restore
	t.replay.ending, t.replay.restore = nil, ""
	if restore != "" {
		t.sendOnce("DO "+mtm.QuoteLiteral("BEGIN "+restore+" END"), sentStmt{})
	}
	if e.report == nil {
		return nil
	}
	if err := t.takeForValid(e.report); err != nil {
		return err
	}
	differences, err := t.rowsAgain("SELECT d FROM mtm.end_replay($1) d LIMIT 3", e.report.Raw)
	if err != nil {
		return err
	}
	return t.refuseIfDifferent(e.report, differences)
}

// refuseIfDifferent returns an error if replayed DDL had a different effect here than on its origin. During recovery it reports them
// instead: the transaction is committed elsewhere, and refusing it would only keep this node out of the cluster.
func (t *applyTxn) refuseIfDifferent(report *ddltext.Report, differences []string) error {
	if len(differences) == 0 {
		return nil
	}
	detail := strings.Join(differences, "; ")
	if t.fk == nil {
		t.cfg.Log.Error("recovered DDL had another effect on this node than at its origin; run mtmctl repair",
			logkey.GID, t.job.GID.String(), "detail", detail)
		if t.cfg.Diverged != nil {
			t.cfg.Diverged(t.cfg.Database, fmt.Sprintf("%s had another effect on this node than at its origin, in transaction %v", report.Tag, t.job.GID))
		}
		return nil
	}
	return &mtm.Error{Code: mtm.CodeNotSupported, Msg: report.Tag + " would not have the same effect on all nodes", Detail: detail,
		Hint: "Use constants in place of values that depend on the session, the server or the time. If the nodes already differ, mtmctl verify shows where."}
}
