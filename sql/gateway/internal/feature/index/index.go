// Package index runs CREATE INDEX, DROP INDEX and REINDEX with CONCURRENTLY on all nodes.
//
// For CREATE INDEX and DROP INDEX, api.Indexes does the slow work on each node, on a "hidden" index: one with an internal name, marked invalid so
// that no query uses it. One short transaction turns that into the user's index, or the reverse (sql/schema, index.sql). The other nodes receive that
// transaction with the statement's text without CONCURRENTLY, which they replay if they lack the hidden index. A statement that cannot run
// concurrently runs without CONCURRENTLY on this node too.
package index

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"strings"
	"time"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/feature/ddl"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// indexJob is one CREATE INDEX CONCURRENTLY or DROP INDEX CONCURRENTLY of the client.
type indexJob struct {
	api.HiddenIndex
	StatementTimeout time.Duration `json:"statement_timeout"`
	IdleTimeout      time.Duration `json:"idle_session_timeout"`
	Target           uint32        `json:"target"` // the OID of the table to index, or of the index to drop
	Triggers         triggers      `json:"triggers"`

	text  string // the client's statement without CONCURRENTLY, in the client's encoding
	index statement.Index
}

const (
	// indexPlan returns no row if a CREATE INDEX or DROP INDEX cannot run concurrently on all nodes, for example because the role does not own the
	// table. Otherwise it returns the table and the session's role, settings and timeouts, as JSON in hex. $1 is
	// the command tag, $2 the table to index or the index to drop, $3 the new index's name, $4 the statement's text, and $5 that text with
	// the names of the session's custom settings.
	indexPlan = `SELECT pg_catalog.encode(pg_catalog.convert_to((place::pg_catalog.jsonb OPERATOR(pg_catalog.||) pg_catalog.jsonb_build_object(
		'text', $4::pg_catalog.text, 'role', current_user, 'session_user', session_user, 'search_path', pg_catalog.current_setting('search_path'),
		'settings', mtm.ddl_settings()::pg_catalog.jsonb OPERATOR(pg_catalog.||) mtm.index_settings($5)) OPERATOR(pg_catalog.||) (
			SELECT pg_catalog.jsonb_object_agg(name, setting::pg_catalog.int8 OPERATOR(pg_catalog.*) 1000000) FROM pg_catalog.pg_settings
			WHERE name OPERATOR(pg_catalog.=) ANY ('{lock_timeout,statement_timeout,idle_session_timeout}'::pg_catalog.text[])))::pg_catalog.text, ` + plan.TextEncoding + `), 'hex')
		FROM mtm.concurrent_table($1, pg_catalog.to_regclass($2), $3) place WHERE place IS NOT NULL`
	// indexPublish gives a concurrently built index the user's name and makes it valid for queries, or does the reverse for one that is to be
	// dropped. $1 is the command tag, $2 the indexed table or the index to drop, $3 the new index's name, and $4 the ID in its internal name.
	indexPublish = `SELECT mtm.publish_index($1, pg_catalog.to_regclass($2), $3, $4)`

	// publishAttempts is how often CREATE or DROP INDEX CONCURRENTLY tries the short transaction that makes the index valid or invalid on all nodes.
	// If every attempt loses a conflict, the client's statement fails.
	publishAttempts = 20
	// discardWait is how long the client of a failed CREATE INDEX CONCURRENTLY waits for the nodes to drop the invalid index that each has built, or
	// begun to build. The nodes continue afterwards.
	discardWait = 2 * time.Second
)

func (j *indexJob) tag() string {
	if j.index.Drop {
		return "DROP INDEX"
	}
	return "CREATE INDEX"
}

// arguments returns the parameters for the queries about a concurrent CREATE INDEX or DROP INDEX: the command tag, the target (the table to index, or
// the index to drop), the name of a new index, and last the string more.
func (j *indexJob) arguments(more string) []string {
	if j.index.Drop {
		return []string{j.tag(), j.index.Name, "", more}
	}
	return []string{j.tag(), j.index.Table, j.index.Name, more}
}

// Feature runs CREATE INDEX CONCURRENTLY and DROP INDEX CONCURRENTLY on all nodes, for the session whose PostgreSQL process is PID.
type Feature struct {
	plan.Passive
	PID int32
	// Build and Drop do the slow work on all nodes: they build or drop an index concurrently, while it is hidden from users. See api.Indexes.
	Build func(context.Context, api.HiddenIndex) (release func(), err *mtm.Error)
	Drop  func(context.Context, api.HiddenIndex)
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
		state := c.State()
		words := strings.Join(append(state.CustomSettings(), text), " ")
		answer, e := c.Ask(plan.Once(text).Flagged(plan.ParseOnly), plan.Once(indexPlan, append(job.arguments(text), words)...))
		if e != nil || answer == "" {
			return plan.ErrDeclined
		}
		if e := plan.Decode(answer, job); e != nil {
			return e
		}
		if job.Triggers == triggersAlways {
			c.Warn(warnAlways)
			return plan.ErrDeclined
		}
		var id [8]byte
		_, _ = rand.Read(id[:]) // crypto/rand.Read cannot fail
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
	} else if api.RejectsDefinition(e.Code) {
		// PostgreSQL refused the build for its text or privileges. The statement is run in the client's session without CONCURRENTLY, where it fails
		// at once too, so that the client gets PostgreSQL's original error with all its fields, such as the position.
		e = plan.ErrDeclined
	}
	if release != nil {
		release()
	}
	if e != nil {
		discarding, cancel := context.WithTimeout(ctx, discardWait)
		defer cancel()
		f.Drop(discarding, job.HiddenIndex)
	} else if job.Triggers == triggersFire {
		f.awaitDrop(ctx, c, job) // the index that they have seen
	}
	return e
}

// drop runs DROP INDEX CONCURRENTLY. One transaction frees the index's name and marks it invalid on all nodes; each node then drops the unused index,
// and drop waits for that. After the commit drop succeeds: a cancel request or a timeout only ends the wait.
func (f Feature) drop(ctx context.Context, c plan.Conn, job *indexJob) *mtm.Error {
	e := job.publish(c)
	if e == nil {
		f.awaitDrop(ctx, c, job)
	}
	return e
}

func (f Feature) awaitDrop(ctx context.Context, c plan.Conn, job *indexJob) {
	_ = job.await(ctx, c, func(ctx context.Context) *mtm.Error { f.Drop(ctx, job.HiddenIndex); return nil })
}

// await runs work, which waits for the nodes, as if the session ran a statement: statement_timeout applies, and idle_session_timeout does not.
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

// publish commits, on all nodes, the short transaction that gives a concurrently built index the user's name and makes it valid for queries. For DROP
// INDEX it gives the index an internal name and makes it invalid. It retries after a conflict.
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
	run := j.switchIndex
	if j.Triggers == triggersFire {
		run = j.runOnStandIn
	}
	if e := run(c); e != nil {
		c.Rollback()
		return e
	}
	return c.Commit(request)
}

func (j *indexJob) switchIndex(c plan.Conn) *mtm.Error {
	state := c.State()
	published, e := c.Ask(state.BeginStep(), ddl.Begin(&state, j.text), plan.Once(indexPublish, j.arguments(j.ID)...))
	if e == nil && published != "t" {
		e = plan.ErrDeclined
	}
	if e == nil {
		_, e = c.Ask(ddl.End)
	}
	return e
}
