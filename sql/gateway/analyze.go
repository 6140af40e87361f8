package gateway

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"slices"

	"mtm"
	"mtm/sql/gateway/internal/wire"
	"mtm/sql/statement"
)

// Statistics are not replicated, so the other nodes repeat a client's ANALYZE. They do that when its transaction has ended: only then
// do they have its rows.

// Analyze is the ANALYZE statements of one transaction, and the session that ran them.
type Analyze struct {
	Statements     []string // in ClientEncoding; each names at most one table
	ClientEncoding string
	SessionUser    string
	Role           string            // "none": the session user
	Settings       map[string]string // those that ANALYZE depends on
}

// analyses is what the session's transaction has analyzed, under session.mu.
type analyses struct {
	statements []string
	bytes      int
	ran        bool // one has succeeded
}

// maxAnalyzeBytes bounds the statements that are kept for one transaction.
const maxAnalyzeBytes = 1 << 20

// analyzeSettingsSQL answers in hex, which no client_encoding changes.
const analyzeSettingsSQL = `SELECT pg_catalog.encode(pg_catalog.convert_to(pg_catalog.json_build_object('SessionUser', session_user,
	'Role', pg_catalog.current_setting('role'), 'ClientEncoding', pg_catalog.current_setting('client_encoding'),
	'Settings', pg_catalog.json_object_agg(name, pg_catalog.current_setting(name)))::pg_catalog.text, 'UTF8'), 'hex')
FROM pg_catalog.unnest('{search_path,default_statistics_target,vacuum_cost_delay,vacuum_cost_limit,lock_timeout,statement_timeout}'::pg_catalog.text[]) name`

// noteAnalysis is for each statement that is about to run, perhaps more than once.
func (s *session) noteAnalysis(st *statement.Statement) {
	if st.Analysis == nil || s.srv.conf.Analyze == nil {
		return
	}
	verb, tables := "ANALYZE ", st.Analysis.Tables
	if st.Analysis.SkipLocked {
		verb += "(SKIP_LOCKED) "
	}
	if len(tables) == 0 {
		tables = []string{""}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := &s.unit.analyses
	for _, table := range tables { // one by one, because another node may lack one: a temporary table
		if text := verb + table; a.bytes <= maxAnalyzeBytes && !slices.Contains(a.statements, text) {
			if a.bytes += len(text); a.bytes <= maxAnalyzeBytes {
				a.statements = append(a.statements, text)
			}
		}
	}
}

// noteTag is for each statement of the client's that has succeeded.
func (a *analyses) noteTag(tag string) {
	a.ran = a.ran || a.bytes > 0 && (tag == "ANALYZE" || tag == "VACUUM")
}

// analysesDue reports whether a transaction with ANALYZE has ended; mu is held.
func (s *session) analysesDue() bool {
	return s.unit.analyses.bytes > 0 && s.tx.status == 'I' && s.queue.syncs == 0 && !s.ext.open && len(s.ext.metas) == 0
}

// analyzesAlone reports whether st is an ANALYZE that is a transaction by itself. Its client waits for all nodes.
func (s *session) analyzesAlone(st *statement.Statement, tx byte) bool {
	return st != nil && st.Analysis != nil && tx == 'I' && s.srv.conf.Analyze != nil
}

// analyzeQuery runs such a statement as a Query.
func (s *session) analyzeQuery(ctx context.Context) error {
	if err := s.forwardAs(expect{op: 'Q', quiet: true}); err != nil {
		return err
	}
	if err := s.waitReady(); err != nil {
		return err
	}
	return s.endAnalyze(ctx)
}

// analyzeBatch runs such a statement as a batch.
func (s *session) analyzeBatch(ctx context.Context, metas []meta) error {
	s.resetStep(false)
	s.appendBatch(metas)
	s.ext.metas = metas[:0]
	if err := s.syncAndWait(true); err != nil {
		return err
	}
	return s.endAnalyze(ctx)
}

func (s *session) endAnalyze(ctx context.Context) error {
	if err := s.analyzeElsewhere(ctx); err != nil {
		return err
	}
	s.out.release(wire.AppendReady(nil, s.status()))
	return nil
}

// analyzeElsewhere has the other nodes repeat what is due. A failure there is a warning.
func (s *session) analyzeElsewhere(ctx context.Context) error {
	var done analyses
	s.mu.Lock()
	if s.analysesDue() {
		done, s.unit.analyses = s.unit.analyses, analyses{}
	}
	s.mu.Unlock()
	if !done.ran {
		return nil
	}
	s.resetStep(false)
	s.injectText(analyzeSettingsSQL, roleAsk)
	answer, err := s.carry()
	if err != nil {
		return err
	}
	var failed []*mtm.Error
	job := Analyze{Statements: done.statements}
	stopped := answer.err
	if stopped == nil {
		stopped = asErrorOrNil(job.readSession(answer.value))
	}
	if stopped == nil {
		stopped = s.awaitElsewhere(ctx, func(ctx context.Context) *mtm.Error { failed = s.srv.conf.Analyze(ctx, job); return nil })
	}
	if stopped == nil && done.bytes > maxAnalyzeBytes {
		stopped = &mtm.Error{Code: "54000", Msg: "The transaction's ANALYZE statements exceed 1 MB."}
	}
	if stopped != nil {
		failed = []*mtm.Error{{Code: stopped.Code, Msg: "ANALYZE did not finish on the other nodes", Detail: stopped.Msg, Hint: "Repeat the statement."}}
	}
	var warnings []byte
	for _, e := range failed {
		warnings = wire.AppendError(warnings, 'N', "WARNING", e)
	}
	s.out.release(warnings)
	return nil
}

// readSession reads the answer to analyzeSettingsSQL.
func (a *Analyze) readSession(answer string) error {
	text, err := hex.DecodeString(answer)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, a)
}
