package executor

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"mtm"
	"mtm/logrep/internal/catalog"
	"mtm/logrep/internal/logkey"
	"mtm/logrep/internal/postgres"
)

// A table whose code is not trusted is changed in a SECURITY DEFINER routine of its owner (contain.go). Making that routine in each
// transaction costs more than the change, so each node keeps one per role, a runner: sql/schema/runners.sql. mtm.run_as calls it and
// restores the session, all in one statement, and the session keeps its prepared statements.
//
// A transaction still makes a routine of its own if it has DDL, if the runner cannot be made, or if the table's code was found to change
// prepared statements.

const (
	runAsSQL      = "SELECT mtm.run_as($1, $2)"
	codeNoRunner  = "MTM02" // of mtm.run_as: the runner is not usable, or does not contain what the code did
	codeForbidden = "42501" // insufficient_privilege

	makeRunnerLimit = 2 * time.Second
	makeRunnerPause = time.Minute // after a failure

	// runnerStmts is how many prepared statements a session keeps that calls runners: each call counts them.
	runnerStmts = 256
)

// tableRunner is how a session changes one table as its owner. The zero value is without a runner.
type tableRunner struct {
	Role   uint32 `json:"role"`   // its OID on this node
	Made   bool   `json:"made"`   // the role has a runner
	Direct bool   `json:"direct"` // the role needs no view to change the table

	retry time.Time // when to make the runner again; zero: never
}

// keptRunners is what a session knows of runners.
type keptRunners struct {
	state  *catalog.State         // that tables is of
	tables map[string]tableRunner // by quoted name
	called bool                   // by the running transaction. If that fails, mtm.run_as may not have restored the session.
	used   bool                   // since the session was last cleansed
}

// learnRunner finds out how rel is to be changed, and makes the runner of its owner if there is none.
func (t *applyTxn) learnRunner(rel *applyRel) error {
	if !t.guarded(rel) || !t.mayKeep() {
		return nil
	}
	k := &t.kept
	if k.state != t.state {
		k.state, k.tables = t.state, map[string]tableRunner{}
	}
	if r, known := k.tables[rel.name]; known && (r.retry.IsZero() || time.Now().Before(r.retry)) {
		return nil
	}
	rows, err := t.rowsAgain("SELECT r FROM mtm.runner_for($1, $2) r WHERE r IS NOT NULL", rel.name, rel.facts.Owner)
	if err != nil || len(rows) == 0 {
		return err
	}
	var r tableRunner
	if err := json.Unmarshal([]byte(rows[0]), &r); err != nil {
		return fmt.Errorf("runner for %s: %w", rel.name, err)
	}
	if !r.Made {
		if err := makeRunner(t.cfg, r.Role); err != nil {
			t.cfg.Log.Warn("could not prepare to apply rows as their table's owner; they are applied more slowly for a minute",
				"table", rel.name, logkey.Error, err)
			r.retry = time.Now().Add(makeRunnerPause)
		} else {
			r.Made = true
		}
	}
	k.tables[rel.name] = r
	return nil
}

// makeRunner uses a connection of its own: the runner must not wait for the outcome of the transaction that needs it first.
func makeRunner(c *postgres.Config, role uint32) error {
	ctx, cancel := context.WithTimeout(context.Background(), makeRunnerLimit)
	defer cancel()
	conn, err := c.Connect(ctx, postgres.AppMonitor, map[string]string{"statement_timeout": postgres.Milliseconds(makeRunnerLimit)})
	if err != nil {
		return err
	}
	defer postgres.CloseConn(conn)
	return postgres.Run(ctx, conn, fmt.Sprintf("SELECT mtm.make_runner(%d)", role))
}

// mayKeep reports whether the transaction may use runners. The replay of DDL keeps its state in settings, which mtm.run_as resets,
// and its roles and privileges may be known to no other session.
func (t *applyTxn) mayKeep() bool {
	return !t.job.Payload.Has(mtm.PayloadDDL) && t.replay.ahead == nil
}

// keptRunner is what learnRunner has found out.
func (t *applyTxn) keptRunner(rel *applyRel) tableRunner {
	if t.kept.state != t.state || !t.mayKeep() {
		return tableRunner{}
	}
	return t.kept.tables[rel.name]
}

// sendKept runs a text in the runner of the owner of note.rel.
func (t *applyTxn) sendKept(r tableRunner, text string, note sentStmt) error {
	t.kept.called, t.kept.used = true, true
	if t.path {
		if err := t.send(t.statement(pathOf(note.rel.facts.Owner)), nil, sentStmt{}); err != nil {
			return err
		}
	}
	err := t.send(t.statement(runAsSQL), [][]byte{strconv.AppendUint(nil, uint64(r.Role), 10), []byte(text)}, note)
	if err == nil && t.path {
		err = t.send(t.statement(usualPath), nil, sentStmt{})
	}
	return err
}

// giveUp reports whether st may be the fault of a runner, or of a privilege that was revoked since learnRunner. Then the table is
// changed without either until the next DDL.
func (k *keptRunners) giveUp(st *stmtError) bool {
	r := k.tables[st.rel.name]
	if st.err.Code == codeNoRunner && r.Made || st.err.Code == codeForbidden && r.Direct {
		k.tables[st.rel.name] = tableRunner{}
		return true
	}
	return false
}
