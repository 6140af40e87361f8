package session

import (
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/gateway/internal/wire"
)

// PostgreSQL parses a whole query string before it runs any of its statements. So before the gateway sends them one by one, it has PostgreSQL
// check the syntax of all.

// checkSyntax enters next if the request's query string has no syntax error. Otherwise it answers the request with that error.
func (s *Session) checkSyntax(next func()) {
	if s.plan.Status == plan.Failed { // such a block refuses the checks, and is none the worse for another error
		s.findSyntaxError(next)
		return
	}
	s.parse(plan.SyntaxChecks(s.request.stmts), func() {
		failed := s.result.err
		if failed == nil {
			next()
			return
		}
		s.findSyntaxError(func() { // the check was interrupted
			s.tell(plan.Bare(failed))
			s.finish()
		})
	})
}

// findSyntaxError parses the client's own text, so that the client gets the error that a Query would have raised. It enters none if there is no
// such error. It may abort an open block in either case.
func (s *Session) findSyntaxError(none func()) {
	s.parse([]string{s.request.stmts[0].Source}, func() {
		if r := s.result; r.err == nil || isOfSeveralCommands(r) {
			none()
			return
		}
		s.out.Add(s.result.raw)
		s.finish()
	})
}

// isOfSeveralCommands reports whether a Parse has failed after the grammar had accepted its text, for having several statements.
func isOfSeveralCommands(r result) bool {
	return r.err.Code == codeSyntax && wire.Field(r.raw[5:], 'R') == "exec_parse_message"
}

const codeSyntax = "42601"

func (s *Session) parse(texts []string, next func()) {
	s.result = result{}
	for _, text := range texts {
		s.pg.AddSyntaxCheck(text)
	}
	s.sync(backend.Gateway, next)
}

// refuseQuery answers a query string with refusal, unless the lexer could not read it because of a syntax error.
func (s receiver) refuseQuery(refusal *mtm.Error) {
	if st := s.request.stmts[0]; st.Statement == plan.Unreadable.Statement && st.Source != "" {
		s.findSyntaxError(func() { s.refuse(refusal) })
	} else {
		s.refuse(refusal)
	}
}
