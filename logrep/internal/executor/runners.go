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
// DDL of a role that is no superuser runs in that role's runner too, by mtm.replay_as.
//
// A transaction still makes a routine of its own if the runner cannot be made, for rows that come with DDL, and for a table whose code was
// found to change prepared statements.

const (
	runAsSQL      = "SELECT mtm.run_as($1, $2)"
	codeNoRunner  = "MTM02" // of mtm.run_as: the runner is not usable, or does not contain what the code did
	codeForbidden = "42501" // insufficient_privilege

	makeRunnerLimit = 2 * time.Second
	makeRunnerPause = time.Minute // after a failure

	// runnerStmts is how many prepared statements a session keeps that calls runners: each call counts them.
	runnerStmts = 256
)

// runnerUse is how a session changes one table as its owner, or replays DDL as its role. The zero value is without a runner.
type runnerUse struct {
	Role   uint32 `json:"role"`   // its OID on this node
	Made   bool   `json:"made"`   // the role has a runner
	Direct bool   `json:"direct"` // the role needs no view to change the table

	retry time.Time // when to make the runner again; zero: never
}

// keptRunners is what a session knows of runners.
type keptRunners struct {
	state  *catalog.State       // that tables is of
	tables map[string]runnerUse // by quoted name
	called bool                 // by the running transaction. If that fails, mtm.run_as may not have restored the session.
	used   bool                 // since the session was last cleansed
	pause  time.Time            // until when no runner is made
}

// learnRunner finds out how rel is to be changed, and makes the runner of its owner if there is none.
func (t *applyTxn) learnRunner(rel *applyRel) error {
	if !t.guarded(rel) || !t.mayKeep() {
		return nil
	}
	k := &t.kept
	if k.state != t.state {
		k.state, k.tables = t.state, map[string]runnerUse{}
	}
	if r, known := k.tables[rel.name]; known && (r.retry.IsZero() || time.Now().Before(r.retry)) {
		return nil
	}
	rows, err := t.rowsAgain("SELECT r FROM mtm.runner_for($1, $2) r WHERE r IS NOT NULL", rel.name, rel.facts.Owner)
	if err != nil || len(rows) == 0 {
		return err
	}
	var r runnerUse
	if err := json.Unmarshal([]byte(rows[0]), &r); err != nil {
		return fmt.Errorf("runner for %s: %w", rel.name, err)
	}
	if r.Made = r.Made || t.makeRunner(r.Role); !r.Made {
		r.retry = time.Now().Add(makeRunnerPause)
	}
	k.tables[rel.name] = r
	return nil
}

// ddlRunner is the runner for a statement that login ran as role. trusted: there is no login, or it is a superuser.
func (t *applyTxn) ddlRunner(login, role string) (r runnerUse, trusted bool, err error) {
	if login == "" {
		return r, true, nil
	}
	rows, err := t.rows("SELECT r FROM mtm.ddl_runner($1, $2) r WHERE r IS NOT NULL", login, role)
	if err != nil || len(rows) == 0 {
		return r, err == nil, err
	}
	if err := json.Unmarshal([]byte(rows[0]), &r); err != nil {
		return r, false, fmt.Errorf("runner of role %s: %w", role, err)
	}
	r.Made = r.Made || t.makeRunner(r.Role)
	return r, false, nil
}

// makeRunner reports whether role has a runner now. Without one all works, but slowly.
func (s *Session) makeRunner(role uint32) bool {
	if time.Now().Before(s.kept.pause) {
		return false
	}
	made, err := makeRunner(s.cfg, role)
	if err != nil {
		s.cfg.Log.Warn("could not create a procedure to apply changes as their role; they are applied more slowly for a minute", logkey.Error, err)
	}
	if !made {
		s.kept.pause = time.Now().Add(makeRunnerPause)
	}
	return made
}

// makeRunner uses a connection of its own: the runner must not wait for the outcome of the transaction that needs it first.
func makeRunner(c *postgres.Config, role uint32) (bool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), makeRunnerLimit)
	defer cancel()
	conn, err := c.Connect(ctx, postgres.AppMonitor, map[string]string{"statement_timeout": postgres.Milliseconds(makeRunnerLimit)})
	if err != nil {
		return false, err
	}
	defer postgres.CloseConn(conn)
	rows, err := postgres.Query(ctx, conn, fmt.Sprintf("SELECT 1 WHERE mtm.make_runner(%d)", role))
	return len(rows) == 1, err
}

// mayKeep reports whether the transaction may use runners for rows. The replay of DDL keeps its state in settings, which mtm.run_as resets,
// and its roles and privileges may be known to no other session.
func (t *applyTxn) mayKeep() bool {
	return !t.job.Payload.Has(mtm.PayloadDDL) && t.replay.ahead == nil
}

// keptRunner is what learnRunner has found out.
func (t *applyTxn) keptRunner(rel *applyRel) runnerUse {
	if t.kept.state != t.state || !t.mayKeep() {
		return runnerUse{}
	}
	return t.kept.tables[rel.name]
}

// sendKept runs a text in the runner of the owner of note.rel.
func (t *applyTxn) sendKept(r runnerUse, text string, note sentStmt) error {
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
		k.tables[st.rel.name] = runnerUse{}
		return true
	}
	return false
}
