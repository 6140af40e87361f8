package feature

import (
	"context"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
)

// This file makes the other nodes repeat a client's ANALYZE, because statistics are not replicated. They repeat it after the client's
// transaction has ended, because only then do they have the transaction's rows.

// Statistics collects the ANALYZE statements of one session, and has the other nodes repeat them after each transaction.
type Statistics struct {
	plan.Passive
	Elsewhere func(context.Context, api.Analyze) []*mtm.Error // runs the statements on the other nodes: gateway.DatabaseConfig.Analyze
	open      analyses
}

// analyses collects the ANALYZE statements of one transaction.
type analyses struct {
	statements []string
	known      map[string]bool // the same
	bytes      int
	ran        bool // at least one of the statements has succeeded
}

// maxAnalyzeBytes limits the total length of the ANALYZE statements that are kept for one transaction.
const maxAnalyzeBytes = 1 << 20

// analyzeSettingsSQL returns the session's role and settings for an Analyze. The result is JSON in hex, which no client_encoding changes.
const analyzeSettingsSQL = `SELECT pg_catalog.encode(pg_catalog.convert_to(pg_catalog.json_build_object('SessionUser', session_user,
	'Role', pg_catalog.current_setting('role'), 'ClientEncoding', pg_catalog.current_setting('client_encoding'),
	'Settings', pg_catalog.json_object_agg(name, pg_catalog.current_setting(name)))::pg_catalog.text, ` + plan.TextEncoding + `), 'hex')
FROM pg_catalog.unnest('{search_path,default_statistics_target,vacuum_cost_delay,vacuum_cost_limit,lock_timeout,statement_timeout}'::pg_catalog.text[]) name`

// Statement implements plan.Feature. It remembers a client's ANALYZE in f.open, for the other nodes to repeat when the transaction has ended. Outside
// a transaction block, the client gets its answer only after all nodes have run the ANALYZE.
func (f *Statistics) Statement(p *plan.Plan) {
	if p.Analysis == nil {
		return
	}
	verb, tables, a := "ANALYZE ", p.Analysis.Tables, &f.open
	if p.Analysis.SkipLocked {
		verb += "(SKIP_LOCKED) "
	}
	if len(tables) == 0 {
		tables = []string{""}
	}
	if a.known == nil {
		a.known = map[string]bool{}
	}
	// Each table gets an ANALYZE of its own, so that a temporary table, which the other nodes lack, does not make the rest fail there.
	for _, table := range tables {
		if text := verb + table; a.bytes <= maxAnalyzeBytes && !a.known[text] {
			if a.bytes += len(text); a.bytes <= maxAnalyzeBytes {
				a.statements, a.known[text] = append(a.statements, text), true
			}
		}
	}
	if p.Alone {
		p.Finally = f.repeat
	}
}

// Observe implements plan.Feature.
func (f *Statistics) Observe(e plan.Event) {
	if e.Kind == plan.Completed && (e.Text == "ANALYZE" || e.Text == "VACUUM") {
		f.open.ran = f.open.bytes > 0
	}
}

// Chore implements plan.Feature.
func (f *Statistics) Chore(s *plan.State, at plan.Moment) plan.Job {
	if at == plan.BetweenRequests && s.Status == plan.Idle && f.open.bytes > 0 {
		return f.repeat
	}
	return nil
}

// repeat makes the other nodes run the recorded ANALYZE statements. A failure there becomes a warning for the client.
func (f *Statistics) repeat(ctx context.Context, c plan.Conn) *mtm.Error {
	done := f.open
	if f.open = (analyses{}); !done.ran {
		return nil
	}
	var failed []*mtm.Error
	job := api.Analyze{Statements: done.statements}
	answer, stopped := c.Ask(plan.Once(analyzeSettingsSQL))
	if stopped == nil {
		stopped = plan.Decode(answer, &job)
	}
	if stopped == nil {
		stopped = c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error { failed = f.Elsewhere(ctx, job); return nil }})
	}
	if stopped == nil && done.bytes > maxAnalyzeBytes {
		stopped = &mtm.Error{Code: "54000", Msg: "The transaction's ANALYZE statements exceed 1 MB."}
	}
	if stopped != nil {
		failed = []*mtm.Error{{Code: stopped.Code, Msg: "ANALYZE did not finish on the other nodes", Detail: stopped.Msg, Hint: "Repeat the statement."}}
	}
	for _, e := range failed {
		c.Warn(e)
	}
	return nil
}
