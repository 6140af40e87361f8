// Package index runs CREATE INDEX, DROP INDEX and REINDEX with CONCURRENTLY on all nodes.
//
// For the first two, gateway.Indexes does the long part on each node, on a hidden index. The session commits the short part (sql/schema, index.sql),
// announced as the statement without CONCURRENTLY: a node that lacks the hidden index replays that. Whatever cannot be concurrent runs as
// that plain statement here too.
package index

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"strings"
	"time"

	"mtm"
	"mtm/sql/gateway/internal/feature/ddl"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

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

// Feature runs CREATE INDEX and DROP INDEX for the session of process PID.
type Feature struct {
	plan.Passive
	PID int32
	// These are the methods of gateway.Indexes.
	Build func(context.Context, HiddenIndex) (release func(), err *mtm.Error)
	Drop  func(context.Context, HiddenIndex)
}

// Statement implements plan.Feature.
func (f Feature) Statement(p *plan.Plan) {
	if !p.Has(statement.Concurrently) || !p.Alone || p.Where != plan.Outside || p.State.ReadOnly.Current || p.State.Node.Refuses {
		return
	}
	text := p.Replicated()
	index, ok := statement.ParseIndex(text)
	if !ok {
		return
	}
	job := &indexJob{text: text, index: index}
	p.Replace(job.tag(), func(ctx context.Context, c plan.Conn) *mtm.Error {
		// The Parse checks the syntax, which nothing else does before another node may replay the statement.
		answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly), plan.Once(indexPlan, job.arguments(text)...))
		if e != nil || answer == "" {
			return plan.ErrDeclined
		}
		if e := plan.Decode(answer, job); e != nil {
			return e
		}
		var id [8]byte
		_, _ = rand.Read(id[:]) // it cannot fail
		if job.ID, job.PID = hex.EncodeToString(id[:]), f.PID; index.Drop {
			return f.drop(ctx, c, job)
		}
		return f.create(ctx, c, job)
	})
}

func (f Feature) create(ctx context.Context, c plan.Conn, job *indexJob) *mtm.Error {
	var release func()
	e := job.await(ctx, c, func(ctx context.Context) (e *mtm.Error) {
		release, e = f.Build(ctx, job.HiddenIndex)
		return e
	})
	if e == nil {
		e = job.publish(c)
	} else if RejectsDefinition(e.Code) { // the plain statement fails at once too, with all fields of the error
		e = plan.ErrDeclined
	}
	if release != nil {
		release()
	}
	if e != nil {
		discarding, cancel := context.WithTimeout(ctx, discardWait)
		defer cancel()
		f.Drop(discarding, job.HiddenIndex)
	}
	return e
}

// RejectsDefinition reports whether a build that failed with this SQLSTATE was refused for its text or its privileges.
func RejectsDefinition(code string) bool {
	return strings.HasPrefix(code, "42") || strings.HasPrefix(code, "3F") || code == mtm.CodeNotSupported
}

// drop succeeds once the index is hidden: a cancel request or a timeout after that only ends the wait.
func (f Feature) drop(ctx context.Context, c plan.Conn, job *indexJob) *mtm.Error {
	e := job.publish(c)
	if e == nil {
		_ = job.await(ctx, c, func(ctx context.Context) *mtm.Error { f.Drop(ctx, job.HiddenIndex); return nil })
	}
	return e
}

// await waits for the nodes as if the session ran a statement: statement_timeout applies, and idle_session_timeout does not.
func (j *indexJob) await(ctx context.Context, c plan.Conn, work func(context.Context) *mtm.Error) *mtm.Error {
	if j.StatementTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, j.StatementTimeout, plan.Timeout("statement", ""))
		defer cancel()
	}
	return c.Await(ctx, plan.Wait{Run: work, Every: j.IdleTimeout / 4, Check: func() *mtm.Error {
		_, _ = c.Ask(plan.Ping) // if the connection has ended, so does the wait
		return nil
	}})
}

// publish commits the short transaction, and repeats it after a conflict.
func (j *indexJob) publish(c plan.Conn) (e *mtm.Error) {
	request := plan.Request{Age: uint64(time.Now().UnixMicro())}
	for range publishAttempts {
		if e = c.Restart(); e != nil {
			return e
		}
		if e = j.tryPublish(c, request); e == nil || !mtm.SafeToRetry(e) {
			break
		}
	}
	return e
}

func (j *indexJob) tryPublish(c plan.Conn, request plan.Request) *mtm.Error {
	state := c.State()
	published, e := c.Ask(state.BeginStep(), ddl.Begin(&state, j.text), plan.Once(indexPublish, j.arguments(j.ID)...))
	if e == nil && published != "t" {
		e = plan.ErrDeclined
	}
	if e == nil {
		_, e = c.Ask(ddl.End)
	}
	if e != nil {
		c.Rollback()
		return e
	}
	return c.Commit(request)
}
