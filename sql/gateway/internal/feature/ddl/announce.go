// Package ddl announces each DDL statement of a transaction in its stream of replicated changes, so that the other nodes can replay the
// statement.
package ddl

import (
	"strconv"
	"strings"

	"mtm/internal/pg/sqltoken"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// ddlMessage writes the next DDL statement, with its role and settings, into the transaction's replicated changes, for the other nodes to replay. Its
// last parameter is a secret token that keeps clients from forging such a record. The record is a table row and not a logical message, because
// streamed decoding names the subtransaction of a row, so that a rollback to a savepoint undoes it.
const ddlMessage = `SELECT mtm.announce($token_ddl::pg_catalog.text, 'mtm.ddl', pg_catalog.json_build_object(` +
	`'v', 1, 'text', $1::pg_catalog.text, 'clauses', $2::pg_catalog.text, 'role', current_user, 'session_user', session_user, ` +
	`'search_path', pg_catalog.current_setting('search_path'), ` + ddlSettings + `)::pg_catalog.text)`

const ddlSettings = `'settings', mtm.ddl_settings($3::pg_catalog.text), 'planner', mtm.planner_settings()`

// ddlEnd marks the end of a DDL statement in the transaction's replicated changes, for the other nodes that replay it. It returns which kind of
// objects the statement changed, as mtm's event triggers have recorded: "permanent", "temporary" (not to be replayed) or "nothing".
const ddlEnd = "SELECT scope, mtm.announce($token_ddl::pg_catalog.text, 'mtm.ddlend', COALESCE(scope, '')) FROM mtm.state()"

// These are variants of ddlMessage, the query that announces a DDL statement so that the other nodes can replay it.
var (
	// ddlUnlessTemp is the query that records a DDL statement for the other nodes to replay, unless it changes only temporary objects. mtm's event
	// triggers normally detect that, but may not see the statement's target $4. So the query checks whether $4 is temporary, and if so the statement
	// is replayed only if the triggers find a permanent object affected too.
	ddlUnlessTemp = strings.Replace(ddlMessage, "'v', 1,", "'v', 1, 'temporary', EXISTS ("+
		"SELECT FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass($4::pg_catalog.text) "+
		"AND relpersistence OPERATOR(pg_catalog.=) 't'),", 1)
	// ddlLike records CREATE TABLE (… LIKE $4 …) for the other nodes to replay. $1 and $5 are the text before and after the LIKE clause $6. If $4 is
	// a temporary table, which the other nodes lack, its column definitions replace the clause.
	ddlLike = strings.Replace(ddlMessage, "$1::pg_catalog.text", "$1::pg_catalog.text OPERATOR(pg_catalog.||) COALESCE("+
		"(SELECT pg_catalog.string_agg(pg_catalog.format('%I %s', a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod)) "+
		"OPERATOR(pg_catalog.||) CASE WHEN a.attcollation OPERATOR(pg_catalog.<>) t.typcollation THEN "+
		"(SELECT pg_catalog.format(' COLLATE %I.%I', n.nspname, l.collname) FROM pg_catalog.pg_collation l "+
		"JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) l.collnamespace WHERE l.oid OPERATOR(pg_catalog.=) a.attcollation) "+
		"ELSE '' END OPERATOR(pg_catalog.||) CASE WHEN a.attnotnull THEN ' NOT NULL' ELSE '' END, ', ' ORDER BY a.attnum) "+
		"FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute a ON a.attrelid OPERATOR(pg_catalog.=) c.oid "+
		"JOIN pg_catalog.pg_type t ON t.oid OPERATOR(pg_catalog.=) a.atttypid "+
		"WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass($4::pg_catalog.text) AND c.relpersistence OPERATOR(pg_catalog.=) 't' "+
		"AND a.attnum OPERATOR(pg_catalog.>) 0 AND NOT a.attisdropped), $6::pg_catalog.text) OPERATOR(pg_catalog.||) $5::pg_catalog.text", 1)
	// ddlSeveral records a DROP of the relations $5 for the other nodes to replay, leaving out the temporary ones. $1 and $4 are the text before and
	// after the list of names.
	ddlSeveral = strings.Replace(ddlMessage, "$1::pg_catalog.text", "$1::pg_catalog.text OPERATOR(pg_catalog.||) COALESCE("+
		"(SELECT pg_catalog.string_agg(n, ', ' ORDER BY i) FROM pg_catalog.unnest($5::pg_catalog.text[]) WITH ORDINALITY x (n, i) "+
		"WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class c WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass(x.n) "+
		"AND c.relpersistence OPERATOR(pg_catalog.=) 't')), pg_catalog.array_to_string($5, ', ')) OPERATOR(pg_catalog.||) $4::pg_catalog.text", 1)
	// ddlLight records, for the other nodes to replay, a DDL statement that only enables or disables triggers. It omits the session's settings,
	// because none affects such a statement: see light.sql of package schema.
	ddlLight   = strings.Replace(ddlMessage, ddlSettings, "'light', true", 1)
	ddlExecute = strings.Replace(ddlMessage, "'v', 1,", "'v', 1, 'prepared', $4::pg_catalog.text, 'prepare', ("+
		"SELECT CASE WHEN from_sql THEN statement ELSE pg_catalog.format('PREPARE %I %s AS %s', name, CASE WHEN "+
		"pg_catalog.cardinality(parameter_types) OPERATOR(pg_catalog.>) 0 THEN pg_catalog.format('(%s)', "+
		"pg_catalog.array_to_string(parameter_types, ',')) END, statement) END "+
		"FROM pg_catalog.pg_prepared_statements WHERE name OPERATOR(pg_catalog.=) $4),", 1)
)

var (
	message    = plan.Declare("ddl", ddlMessage)
	unlessTemp = plan.Declare("ddl_unless_temp", ddlUnlessTemp)
	like       = plan.Declare("ddl_like", ddlLike).Flagged(plan.Pinned)
	several    = plan.Declare("ddl_several", ddlSeveral).Flagged(plan.Pinned)
	execute    = plan.Declare("ddl_execute", ddlExecute)
	light      = plan.Declare("ddl_light", ddlLight)
	noteRoles  = plan.Declare("note_roles", "SELECT mtm.note_roles()")
	tellRoles  = plan.Declare("tell_roles", "SELECT mtm.tell_roles(true)").Noting(noteScope)
	swapGuard  = plan.Declare("swap_guard", "SELECT mtm.swap_guard($1::pg_catalog.bool)")
	keepGuard  = plan.Declare("keep_guard", "SELECT mtm.keep_guard()").Noting(noteScope)

	// End is the query that the gateway runs after a DDL statement, to mark the statement's end in the changes that the other nodes replay. The query
	// from Begin marks its start.
	End = plan.Declare("ddl_end", ddlEnd).Noting(noteScope)
)

// Begin returns the query that writes the DDL statement text into the transaction's replicated changes, so that the other nodes replay it. It is for
// statements about an index that the gateway runs itself, in place of the client's. clauses are further words for mtm.has_clause.
func Begin(s *plan.State, text string, clauses ...string) plan.Step {
	return message.With(text, strings.Join(append(clauses, sqltoken.RunsCode.String()), " "), strconv.Itoa(s.SetCount))
}

// watchRoles returns the steps that note the roles before a statement. They leave no cursor open if it may be COPY … FREEZE, which PostgreSQL would
// then refuse.
func watchRoles(p *plan.Plan) []plan.Step {
	if strings.Contains(strings.ToLower(p.Source), "freeze") {
		return []plan.Step{noteRoles, noteRoles}
	}
	return []plan.Step{noteRoles}
}

// noteScope records in s what a DDL statement changed: only temporary objects, nothing, or permanent objects. In the last case the transaction must
// commit on all nodes.
func noteScope(s *plan.State, scope string) {
	switch scope {
	case "temporary":
		s.Temporary, s.Block.Temporary = true, true
	case "nothing":
	default:
		s.Block.DDL = true
	}
}

// Feature runs a query before and after each DDL statement. The two record the statement in the transaction's replicated changes, for the other nodes
// to replay.
type Feature struct{ plan.Passive }

// Statement implements plan.Feature.
//
// mtm uses the database's default_transaction_read_only to keep direct connections to PostgreSQL read-only. If a client alters that setting,
// mtm.swap_guard stores the client's value separately on this node.
func (Feature) Statement(p *plan.Plan) {
	trySubscription(p)
	clusterPartitions(p)
	refuseLoginWrites(p)
	if !p.Where.Open() {
		return
	}
	if p.Kind != statement.DDL {
		if callsForRoles(p) {
			p.Before, p.After = append(append(p.Before, hideStatements), watchRoles(p)...), append(p.After, tellRoles, keepGuard)
		}
		return
	}
	setsGuard := p.Has(statement.SetsGuard)
	if setsGuard {
		p.Before = append(p.Before, swapGuard.With("false"))
	}
	text, secret := withoutPassword(p.Replicated())
	if secret != noSecret || p.Has(statement.Roles) && mentionsPassword(text) {
		p.Before = append(p.Before, hideStatements)
	}
	switch {
	case p.Has(statement.Roles), secret == uncut:
		p.Before, p.After = append(p.Before, watchRoles(p)...), append(p.After, tellRoles)
	case secret == ofMapping:
		leaveToTrigger(p, announcement(p, text))
	case !setsGuard:
		p.Before, p.After = append(p.Before, announcement(p, text)), append(p.After, End)
	}
	if setsGuard {
		p.After = append(p.After, swapGuard.With("true").Noting(noteScope))
	} else if p.Body.Commands&statement.Anonymous != 0 {
		p.After = append(p.After, keepGuard)
	}
}

// callsForRoles reports whether p may run a function, procedure or trigger that changes roles. Noting them takes time in proportion to their number, so
// code that cannot be read counts only in a DO, or if its words suggest it. If such code changes a role all the same, the commit's audit refuses it.
func callsForRoles(p *plan.Plan) bool {
	if p.Kind != statement.Read && p.Kind != statement.Write && p.Kind != statement.CopyFrom {
		return false
	}
	facts := p.Facts()
	return facts.Commands&statement.ChangesRoles != 0 || p.Body.Commands&statement.Anonymous != 0 && facts.Runs(statement.ChangesRoles)
}

// announcement returns the query that records text, that of the DDL statement p, for the other nodes to replay. They lack the session's temporary
// objects, so the record leaves them out, and expands a LIKE clause that names a temporary table.
func announcement(p *plan.Plan, text string) plan.Step {
	clauses := strings.Join(append(p.State.CustomSettings(), p.Clauses), " ")
	sets := strconv.Itoa(p.State.SetCount)
	around := func(part statement.Patch) (before, after string) {
		return text[:part.At-p.Start], text[part.At-p.Start+part.Len:]
	}
	switch temporary := p.State.IsTemporary(p.Statement.Statement); {
	case temporary && p.Like.Len > 0:
		before, after := around(p.Like)
		return like.With(before, clauses, sets, p.Target, after, p.Like.Text)
	case temporary && len(p.Several) > 0:
		before, after := around(p.SeveralAt)
		return several.With(before, clauses, sets, after, plan.Array(p.Several))
	case temporary && p.Target != "":
		return unlessTemp.With(text, clauses, sets, p.Target)
	case p.Has(statement.SwitchesTriggers):
		return light.With(text, clauses)
	case p.Runs != "":
		return execute.With(text, clauses, sets, p.Runs)
	}
	return message.With(text, clauses, sets)
}
