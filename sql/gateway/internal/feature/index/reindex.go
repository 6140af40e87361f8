package index

import (
	"context"
	"fmt"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// settingsSQL is the part of a query after SELECT that returns, as a JSON object, the session's settings that an index's functions may read during
// REINDEX. Its %s is an array of the names of the session's custom settings.
const settingsSQL = `pg_catalog.json_strip_nulls(pg_catalog.json_object_agg(n, pg_catalog.current_setting(n, true))) FROM (
	SELECT pg_catalog.unnest('{timezone,datestyle,intervalstyle,extra_float_digits,bytea_output,lc_monetary,lc_numeric,lc_time,default_text_search_config,
		timezone_abbreviations,xmlbinary,xmloption,array_nulls,quote_all_identifiers,standard_conforming_strings,transform_null_equals}'::pg_catalog.text[])
	UNION SELECT n FROM (SELECT pg_catalog.unnest(%s::pg_catalog.text[])
		UNION SELECT pg_catalog.split_part(pg_catalog.unnest(setconfig), '=', 1) FROM pg_catalog.pg_db_role_setting) own (n)
	WHERE pg_catalog.textlike(n, '%%.%%') AND NOT pg_catalog.starts_with(n, 'mtm.')
		AND coalesce(pg_catalog.array_position(pg_catalog.pg_settings_get_flags(n), 'NO_SHOW_ALL'), 0)::bool) names (n)`

// Reindexing makes the other nodes run a REINDEX CONCURRENTLY that has succeeded on this node. Everywhere runs the statement on those nodes, and
// returns their failures. Failed is called if the statement fails or is cancelled on this node. Running is told when it begins, and
// when its outcome is known.
type Reindexing struct {
	plan.Passive
	Everywhere func(context.Context, api.Reindex) []*mtm.Error
	Failed     func()
	Running    func(bool)
}

// Statement implements plan.Feature. Once a REINDEX CONCURRENTLY has succeeded on this node, it has the other nodes run it too. A failure there gives
// the client only a warning, because a REINDEX changes no data.
func (f Reindexing) Statement(p *plan.Plan) {
	if !p.Has(statement.Everywhere) || p.Where != plan.Outside || p.State.ReadOnly.Current {
		return
	}
	f.Running(true)
	o := api.Reindex{Text: p.Replicated()}
	p.Finally = func(ctx context.Context, c plan.Conn) *mtm.Error {
		state := c.State()
		if state.Undone {
			f.Failed()
		}
		f.Running(false)
		if state.Undone || state.Status != plan.Idle {
			return nil
		}
		for what, to := range map[string]*string{
			"current_user": &o.Role, "session_user": &o.SessionUser, "pg_catalog.current_setting('search_path')": &o.SearchPath,
			fmt.Sprintf(settingsSQL, mtm.QuoteLiteral(plan.Array(state.CustomSettings()))): &o.Settings,
			"mtm.tuning_of(mtm.ddl_settings()::pg_catalog.jsonb)":                          &o.Tuning,
		} {
			var e *mtm.Error
			if *to, e = c.Ask(plan.Once("SELECT " + what)); e != nil {
				c.Warn(&mtm.Error{Code: e.Code, Msg: "REINDEX did not run on the other nodes", Detail: e.Msg, Hint: "Repeat the statement."})
				return nil
			}
		}
		for _, e := range f.Everywhere(ctx, o) {
			c.Warn(e)
		}
		return nil
	}
}
