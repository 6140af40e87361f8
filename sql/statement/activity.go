package statement

import (
	t "github.com/pganalyze/pg_query_go/v6"
)

// This file is about pg_stat_activity: mtm's own sessions are hidden from it, and a statement that ends sessions through it finds those
// of all nodes (schema's activity.sql).

const (
	activityView = "pg_stat_activity"
	terminate    = "pg_terminate_backend"
)

// NotOwnSession is true of a row of pg_stat_activity or pg_stat_replication unless mtm has opened the session. An ordinary role cannot
// hide by taking one of mtm's names, and mtm_admin is the name under which an administrator connects.
const NotOwnSession = `(application_name OPERATOR(pg_catalog.~) '^mtm_(?!admin$)' AND usesysid OPERATOR(pg_catalog.=) ANY ` +
	`(SELECT oid FROM pg_catalog.pg_roles WHERE rolsuper)) IS NOT TRUE`

// clusterActivity stands for pg_stat_activity where sessions are ended. OFFSET keeps a call in the client's conditions from coming before ours.
const clusterActivity = `(SELECT %s* FROM pg_catalog.pg_stat_activity WHERE ` + NotOwnSession + ` UNION ALL ` +
	`SELECT * FROM pg_catalog.jsonb_populate_recordset(NULL::pg_catalog.pg_stat_activity, mtm.clients_elsewhere()) OFFSET 0)`

// terminations has the calls of pg_terminate_backend run as mtm's, in a statement that names pg_stat_activity.
func (w words) terminations() []Patch {
	if !w.mentions(activityView) {
		return nil
	}
	return w.redirect(terminate)
}

// redirect has the calls of one of PostgreSQL's functions run as mtm's function of that name.
func (w words) redirect(function string) (patches []Patch) {
	for i, tok := range w.Tokens {
		if tok.Code != t.Token_IDENT || w.At(i+1) != '(' || identifier(w.Word(i)) != function || !w.callsAt(i) {
			continue
		}
		from := tok.Start
		if w.At(i-1) == '.' {
			if identifier(w.Word(i-2)) != "pg_catalog" {
				continue
			}
			from = w.Tokens[i-2].Start
		}
		patches = append(patches, Patch{At: from, Len: tok.End - from, Text: "mtm." + function})
	}
	return patches
}
