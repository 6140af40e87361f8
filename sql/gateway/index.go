package gateway

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// This file runs CREATE INDEX CONCURRENTLY and DROP INDEX CONCURRENTLY. Indexes does the long part on each node, on a hidden index. The session
// commits the short part (sql/schema, index.sql), announced as the statement without CONCURRENTLY: a node that lacks the hidden index
// replays that. Whatever cannot be concurrent runs as that plain statement here too.

// Indexes builds and drops hidden indexes on all members.
type Indexes interface {
	// Build returns when every member has the index ready, and keeps it there until release is called. ctx bounds only the wait.
	// After release, or a failure, each node drops the index if it is still hidden.
	Build(ctx context.Context, x HiddenIndex) (release func(), err *mtm.Error)
	// Drop waits until no member in reach has the hidden index, or until ctx ends.
	Drop(ctx context.Context, x HiddenIndex)
}

// HiddenIndex is an index while it is built or dropped. All texts are UTF-8.
type HiddenIndex struct {
	ID     string `json:"-"`      // 16 hex digits, with which its name ends
	PID    int32  `json:"-"`      // of the session that waits for it
	Schema string `json:"schema"` // quoted
	Table  string `json:"table"`  // quoted, with its schema

	// The statement without CONCURRENTLY, and its surroundings.
	Text        string            `json:"text"`
	Role        string            `json:"role"`
	SessionUser string            `json:"session_user"`
	SearchPath  string            `json:"search_path"`
	Settings    map[string]string `json:"settings"`
	LockTimeout time.Duration     `json:"lock_timeout"` // 0: none
}

// indexJob is one such statement of the client.
type indexJob struct {
	HiddenIndex
	StatementTimeout time.Duration `json:"statement_timeout"`
	IdleTimeout      time.Duration `json:"idle_session_timeout"`

	stmt  *statement.Statement
	text  string // Text, in the client's encoding
	index statement.Index
}

const (
	// indexPlan yields an indexJob as JSON in hex, or nothing. Its parameters are indexJob.arguments and the text.
	indexPlan = `SELECT pg_catalog.encode(pg_catalog.convert_to((place::pg_catalog.jsonb OPERATOR(pg_catalog.||) pg_catalog.jsonb_build_object(
		'text', $4::pg_catalog.text, 'role', current_user, 'session_user', session_user, 'search_path', pg_catalog.current_setting('search_path'),
		'settings', mtm.ddl_settings()::pg_catalog.jsonb OPERATOR(pg_catalog.||) mtm.index_settings($4)) OPERATOR(pg_catalog.||) (
			SELECT pg_catalog.jsonb_object_agg(name, setting::pg_catalog.int8 OPERATOR(pg_catalog.*) 1000000) FROM pg_catalog.pg_settings
			WHERE name OPERATOR(pg_catalog.=) ANY ('{lock_timeout,statement_timeout,idle_session_timeout}'::pg_catalog.text[])))::pg_catalog.text, 'UTF8'), 'hex')
		FROM mtm.concurrent_table($1, pg_catalog.to_regclass($2), $3) place WHERE place IS NOT NULL`
	// indexPublish takes indexJob.arguments and the ID.
	indexPublish = `SELECT mtm.publish_index($1, pg_catalog.to_regclass($2), $3, $4)`

	// publishAttempts is how often the short transaction may lose a conflict before the build is given up.
	publishAttempts = 20
	// discardWait is how long the client of a failed build waits for the nodes to drop it; they go on afterwards.
	discardWait = 2 * time.Second
)

// errNotConcurrent is not for the client: the statement is to run without CONCURRENTLY.
var errNotConcurrent = &mtm.Error{Code: mtm.CodeNotSupported, Msg: "the statement cannot run concurrently"}

func (j *indexJob) tag() string {
	if j.index.Drop {
		return "DROP INDEX"
	}
	return "CREATE INDEX"
}

// arguments are those of mtm.concurrent_table, and one more.
func (j *indexJob) arguments(more string) []string {
	if j.index.Drop {
		return []string{j.tag(), j.index.Name, "", more}
	}
	return []string{j.tag(), j.index.Table, j.index.Name, more}
}

// ddlQuery runs a Query of one DDL statement outside a block.
func (s *session) ddlQuery(ctx context.Context, u *unit) error {
	job, err := s.planIndex(u.stmts[0], ddlText(u.stmts[0], u.text))
	switch {
	case err != nil:
		return err
	case job == nil:
		return s.runWrapped(ctx, u)
	}
	return s.runIndexJob(ctx, job, u)
}

// specialBatch is steps for a whole batch, unless that executes nothing but an indexJob.
func (s *session) specialBatch(ctx context.Context) error {
	metas := s.ext.metas
	last := len(metas) - 1
	if s.status() != 'I' || last < 0 || metas[last].typ != 'E' || metas[last].bind == nil || metas[last].kind() != statement.DDL {
		return s.steps(ctx, 'S')
	}
	def := metas[last].def
	for _, m := range metas[:last] {
		if m.typ == 'E' || m.typ == 'B' && m.def != def {
			return s.steps(ctx, 'S')
		}
	}
	job, err := s.planIndex(def.stmt, def.text)
	switch {
	case err != nil:
		return err
	case job == nil:
		return s.steps(ctx, 'S')
	}
	s.resetStep(false)
	s.appendBatch(metas[:last])
	s.ext.metas = metas[:0]
	if err := s.syncAndWait(true); err != nil {
		return err
	}
	if s.hasFailed() {
		s.out.release(wire.AppendReady(nil, s.status()))
		return nil
	}
	// A Query is answered as an Execute and a Sync are. The blanks keep the positions in the statement.
	u := &unit{stmts: []*statement.Statement{def.stmt}, text: strings.Repeat(" ", def.stmt.Start) + def.text}
	s.batch = wire.AppendQuery(s.batch[:0], u.text)
	return s.runIndexJob(ctx, job, u)
}

// planIndex returns nil unless st can be concurrent. text is st without CONCURRENTLY. The client is told nothing.
func (s *session) planIndex(st *statement.Statement, text string) (*indexJob, error) {
	if s.srv.conf.Indexes == nil || !st.Has(statement.Concurrently) || s.readOnly.current || s.srv.conf.Commits.Refused() != nil {
		return nil, nil
	}
	index, ok := statement.ParseIndex(text)
	if !ok {
		return nil, nil
	}
	job := &indexJob{stmt: st, text: text, index: index}
	s.resetStep(false)
	s.parseOnce(text) // checks the syntax, which nothing else does before another node may replay it
	s.runOnce(indexPlan, job.arguments(text))
	answer, err := s.carry()
	if err != nil || answer.err != nil || answer.value == "" {
		return nil, err
	}
	plan, err := hex.DecodeString(answer.value)
	if err != nil {
		return nil, err
	}
	var id [8]byte
	_, _ = rand.Read(id[:]) // it cannot fail
	job.ID, job.PID = hex.EncodeToString(id[:]), s.pid
	return job, json.Unmarshal(plan, job)
}

// parseOnce prepares text as ownText.
func (s *session) parseOnce(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.toBackend = wire.AppendParse(wire.AppendClose(s.toBackend, 'S', ownText), ownText, text)
	s.queue.push(expect{op: 'C', role: roleOurs}, expect{op: 'P', role: roleOurs, inj: injCount})
}

// runOnce appends a query of the gateway's own, whose value is the step's.
func (s *session) runOnce(text string, params []string) {
	s.parseOnce(text)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.toBackend = wire.AppendExecute(wire.AppendBind(s.toBackend, ownPortal, ownText, params...), ownPortal)
	s.toBackend = wire.AppendClose(s.toBackend, 'P', ownPortal)
	s.queue.push(expect{op: 'B', role: roleOurs}, expect{op: 'E', role: roleAsk}, expect{op: 'C', role: roleOurs})
}

// runIndexJob carries out job and answers the client. plain is the Query without CONCURRENTLY, in session.batch.
func (s *session) runIndexJob(ctx context.Context, job *indexJob, plain *unit) error {
	run := s.createIndex
	if job.index.Drop {
		run = s.dropIndex
	}
	failure, err := run(ctx, job)
	switch {
	case err != nil:
		return err
	case failure == errNotConcurrent:
		return s.runWrapped(ctx, plain)
	case failure != nil:
		s.out.release(wire.AppendReady(wire.AppendError(nil, 'E', "ERROR", failure), 'I'))
	default:
		s.out.release(wire.AppendReady(wire.AppendComplete(nil, job.tag()), 'I'))
	}
	return nil
}

func (s *session) createIndex(ctx context.Context, job *indexJob) (failure *mtm.Error, err error) {
	var release func()
	interrupted, err := s.awaitNodes(ctx, job, func(ctx context.Context) { release, failure = s.srv.conf.Indexes.Build(ctx, job.HiddenIndex) })
	switch {
	case interrupted != nil || err != nil:
		failure = interrupted
	case failure == nil:
		failure, err = s.publishIndex(ctx, job)
	case RejectsDefinition(failure.Code): // the plain statement fails at once too, with all fields of the error
		failure = errNotConcurrent
	}
	if release != nil {
		release()
	}
	if failure != nil {
		discarding, cancel := context.WithTimeout(ctx, discardWait)
		defer cancel()
		s.srv.conf.Indexes.Drop(discarding, job.HiddenIndex)
	}
	return failure, err
}

// RejectsDefinition reports whether a build that failed with this SQLSTATE was refused for its text or its privileges.
func RejectsDefinition(code string) bool {
	return strings.HasPrefix(code, "42") || strings.HasPrefix(code, "3F") || code == mtm.CodeNotSupported
}

// dropIndex succeeds once the index is hidden: a cancel request or a timeout after that only ends the wait.
func (s *session) dropIndex(ctx context.Context, job *indexJob) (*mtm.Error, error) {
	if failure, err := s.publishIndex(ctx, job); failure != nil || err != nil {
		return failure, err
	}
	_, err := s.awaitNodes(ctx, job, func(ctx context.Context) { s.srv.conf.Indexes.Drop(ctx, job.HiddenIndex) })
	return nil, err
}

// awaitNodes runs work, which waits for the nodes, as if the session ran a statement: a cancel request, statement_timeout and the end of the
// session's backend end its context, and idle_session_timeout does not strike. interrupted is the client's error if it was ended.
func (s *session) awaitNodes(ctx context.Context, job *indexJob, work func(context.Context)) (interrupted *mtm.Error, err error) {
	ctx, done := s.abortable(ctx)
	defer done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var timeout, ping <-chan time.Time
	if job.StatementTimeout > 0 {
		timeout = time.After(job.StatementTimeout)
	}
	if job.IdleTimeout > 0 {
		ping = time.Tick(job.IdleTimeout / 4)
	}
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		work(ctx)
	}()
	for interrupted == nil && err == nil {
		select {
		case <-finished:
			if ctx.Err() == nil {
				return nil, nil
			}
			interrupted = asError(context.Canceled)
		case <-timeout:
			interrupted = &mtm.Error{Code: mtm.CodeQueryCanceled, Msg: "canceling statement due to statement timeout"}
		case <-ping:
			_, err = s.do(roleOurs)
		case <-s.over:
			err = s.wait(func() bool { return false }) // says why the connection has ended
		}
	}
	cancel()
	<-finished
	return interrupted, err
}

// publishIndex commits the short transaction, and repeats it after a conflict.
func (s *session) publishIndex(ctx context.Context, job *indexJob) (failure *mtm.Error, err error) {
	age := now()
	for range publishAttempts {
		if failure = s.yield(ctx); failure != nil {
			return failure, nil
		}
		if failure, err = s.tryPublishIndex(ctx, job, age); err != nil || failure == nil || !mtm.SafeToRetry(failure) {
			break
		}
	}
	return failure, err
}

func (s *session) tryPublishIndex(ctx context.Context, job *indexJob, age uint64) (*mtm.Error, error) {
	s.mu.Lock()
	canceled := s.cancel.byClient
	s.conflict.cause = nil
	s.mu.Unlock()
	if canceled {
		return asError(context.Canceled), nil
	}
	if e := s.admit(ctx, true); e != nil {
		return e, nil
	}
	s.resetStep(true)
	s.injectBegin()
	s.inject(injDDL, roleOurs, job.text)
	s.runOnce(indexPublish, job.arguments(job.ID))
	answer, err := s.carry()
	if err == nil && answer.err == nil {
		if answer.value != "t" {
			return errNotConcurrent, s.rollback()
		}
		answer, err = s.do(roleDDLEnd, injDDLEnd)
	}
	switch {
	case err != nil:
		return nil, err
	case answer.err != nil:
		return answer.err, s.rollback()
	}
	return s.finish(ctx, age)
}
