package executor

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"mtm"
	"mtm/logrep/internal/ddl"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/payload"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/pgoutput"
)

// ddlEnding is what the frames behind the text of a statement say of it.
type ddlEnding struct {
	report *ddl.Report     // nil: there is none
	filled []ddl.TableName // all their rows come
	local  bool            // it turned out to be about temporary objects, or about none
	ended  bool
}

// empties reports whether tables are emptied before the statement is replayed: only if their rows do come.
func (e *ddlEnding) empties() bool {
	return e.report != nil && len(e.report.Emptied) > 0 &&
		!slices.ContainsFunc(e.report.Emptied, func(name ddl.TableName) bool { return !slices.Contains(e.filled, name) })
}

// nextEnding is that of the statement that begins. The first call reads the payload once more, for all statements.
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
			Head  ddl.TableName `json:"head"`
			First bool          `json:"first"`
		}
		if err := json.Unmarshal(m.Content, &rows); err != nil || !rows.First {
			return err
		}
		e.filled = append(e.filled, rows.Head)
	case payload.PrefixReport:
		report := &ddl.Report{Raw: string(m.Content)}
		if err := json.Unmarshal(m.Content, report); err != nil || report.V != 1 {
			return err // of a later version there is only the text to go by
		}
		e.report = report
	}
	return nil
}

// beginReplay makes ready for a statement. An origin of the first release gets a plain replay, and so does a statement for which
// PostgreSQL has no event: it may be about an event trigger.
func (t *applyTxn) beginReplay() error {
	d, e := t.replay.last, t.replay.ending
	if e.report == nil && (d.Now == "" || !ddl.ScanText(d.Text, d.Escapes()).FiresEventTriggers()) {
		return nil
	}
	if e.empties() {
		for _, name := range e.report.Emptied {
			if err := t.empty(newApplyRel(pgoutput.Relation{Schema: name.Schema, Name: name.Name}, 0)); err != nil {
				return err
			}
		}
		if err := t.beforeMessage(); err != nil { // the statement must not find them suspended
			return err
		}
	}
	if err := t.takeForValid(e.report); err != nil { // then VALIDATE CONSTRAINT has nothing to do
		return err
	}
	restore, err := t.rows("SELECT mtm.begin_replay($1)", strconv.FormatBool(e.report != nil && e.report.RunsCode))
	t.replay.restore = strings.Join(restore, "")
	return err
}

func (t *applyTxn) takeForValid(report *ddl.Report) error {
	if report == nil || len(report.Validated) == 0 {
		return nil
	}
	_, err := t.rows("SELECT mtm.take_for_valid($1)", report.Raw)
	return err
}

// checkWrites makes sure that the origin's rows will take the place of all that the replay wrote.
func (t *applyTxn) checkWrites() error {
	e := t.replay.ending
	if e.report == nil || !e.report.RunsCode {
		return nil
	}
	written, err := t.rows("SELECT mtm.replay_wrote()")
	if err != nil {
		return err
	}
	var differences []string
	for _, row := range written {
		var name ddl.TableName
		if err := json.Unmarshal([]byte(row), &name); err != nil {
			return err
		}
		if !slices.Contains(e.filled, name) {
			differences = append(differences, "it wrote to table "+postgres.QuoteIdent(name.Schema, name.Name)+" here only")
		}
	}
	return t.differs(e.report, differences)
}

// checkEffect compares the definitions with the report, once.
func (t *applyTxn) checkEffect() error {
	e, restore := t.replay.ending, t.replay.restore
	t.replay.ending, t.replay.restore = nil, ""
	if restore != "" {
		t.sendOnce("DO "+mtm.QuoteLiteral("BEGIN "+restore+" END"), sentStmt{})
	}
	if e == nil || e.report == nil {
		return nil
	}
	if err := t.takeForValid(e.report); err != nil {
		return err
	}
	differences, err := t.rows("SELECT d FROM mtm.end_replay($1) d LIMIT 3", e.report.Raw)
	if err != nil {
		return err
	}
	return t.differs(e.report, differences)
}

// differs refuses the transaction if there are differences. One that is being recovered is committed elsewhere: to refuse it would only
// keep this node out of the cluster.
func (t *applyTxn) differs(report *ddl.Report, differences []string) error {
	if len(differences) == 0 {
		return nil
	}
	detail := strings.Join(differences, "; ")
	if t.fk == nil {
		t.cfg.Log.Error("recovered DDL had another effect on this node than at its origin; run mtmctl verify",
			logkey.GID, t.job.GID.String(), "detail", detail)
		return nil
	}
	return &mtm.Error{Code: mtm.CodeNotSupported, Msg: report.Tag + " would not have the same effect on all nodes", Detail: detail,
		Hint: "Use constants in place of values that depend on the session, the server or the time. If the nodes already differ, mtmctl verify shows where."}
}
