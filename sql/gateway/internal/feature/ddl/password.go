package ddl

import (
	"context"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgname"
	"mtm/internal/pg/sqltoken"
	"mtm/sql/gateway/internal/plan"
)

// An announced text reaches logs, the WAL and each node's journal, so it must have no password. passwords.sql of package schema does the same for
// DDL in functions.

var (
	hideStatements  = plan.Declare("hide_statements", "SELECT mtm.hide_statements()")
	replicationRole = plan.Once("SELECT pg_catalog.current_setting('session_replication_role')")
)

// secret says which password a DDL statement has, and so how the other nodes learn of the statement.
type secret int

const (
	noSecret  secret = iota
	cutOut           // a role's: they get the text with PASSWORD NULL, and mtm.tell_passwords sends the verifier
	uncut            // a role's, at a place that is not certain: they get no text, but what has become of the roles
	ofMapping        // a user mapping's, which each node must store: an event trigger sends the text
)

func mentionsPassword(text string) bool { return strings.Contains(pgname.Fold(text), "password") }

// withoutPassword returns the secret of one DDL statement, and the text that may be announced.
func withoutPassword(text string) (string, secret) {
	if !mentionsPassword(text) {
		return text, noSecret
	}
	x, _ := sqltoken.LexBounded(text)
	switch {
	case !x.Among(0, t.Token_CREATE, t.Token_ALTER) || !x.Among(1, t.Token_ROLE, t.Token_USER, t.Token_GROUP_P):
		return text, noSecret
	case x.Is(1, t.Token_USER, t.Token_MAPPING) && x.Among(3, t.Token_FOR, t.Token_IF_P):
		return text, ofMapping
	case strings.Contains(text, `\`): // the session's settings and encoding decide where a string ends
		return "", uncut
	}
	const options = 3 // CREATE ROLE name
	var keywords []int
	for i := options; i < len(x.Tokens); i++ {
		if x.At(i) == t.Token_PASSWORD && x.At(i-1) != '.' {
			keywords = append(keywords, i)
		}
	}
	if len(keywords) == 0 {
		return text, noSecret
	}
	first, value := keywords[0], keywords[0]+1
	if first > options && x.At(first-1) == t.Token_ENCRYPTED { // which PASSWORD NULL does not take
		first--
	}
	mayBeName := x.At(first) == t.Token_ENCRYPTED && x.Among(first-1, t.Token_ROLE, t.Token_USER, t.Token_GROUP_P, t.Token_ADMIN, ',')
	if len(keywords) > 1 || mayBeName || !x.Among(value, t.Token_SCONST, t.Token_NULL_P) || x.At(value+1) == t.Token_SCONST {
		return "", uncut
	}
	return text[:x.Tokens[first].Start] + "PASSWORD NULL " + text[x.Tokens[value].End:], cutOut
}

// leaveToTrigger has mtm.nested_ddl announce p, so that its text is no parameter of a query, which pgaudit would log. That event trigger does not fire
// under session_replication_role = replica, where begin does its work.
func leaveToTrigger(p *plan.Plan, begin plan.Step) {
	announced := false
	before := func(_ context.Context, c plan.Conn) *mtm.Error {
		role, e := c.Probe(replicationRole)
		announced = role == "replica"
		if announced {
			_, e = c.Probe(begin)
		}
		return e
	}
	after := func(_ context.Context, c plan.Conn) (e *mtm.Error) {
		if announced {
			_, e = c.Probe(End)
		}
		return e
	}
	p.Before, p.After = append(p.Before, plan.Step{Job: before}), append(p.After, plan.Step{Job: after})
}
