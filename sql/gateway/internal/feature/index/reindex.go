package index

import (
	"context"

	"mtm"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// Reindex is a statement that each node runs by itself, outside of any transaction: REINDEX CONCURRENTLY. It is JSON between nodes.
type Reindex struct {
	Text        string `json:"text"`
	Role        string `json:"role"`
	SessionUser string `json:"session_user"`
	SearchPath  string `json:"search_path"`
}

// Reindexing has the other nodes run a REINDEX CONCURRENTLY that has succeeded here. Its fields are those of gateway.Config.
type Reindexing struct {
	plan.Passive
	Everywhere func(context.Context, Reindex) []*mtm.Error
	Failed     func()
}

// Statement implements plan.Feature. A failure on another node is a warning: nothing else depends on it.
func (f Reindexing) Statement(p *plan.Plan) {
	if !p.Has(statement.Everywhere) || p.Where != plan.Outside || p.State.ReadOnly.Current {
		return
	}
	o := Reindex{Text: p.Replicated()}
	p.Finally = func(ctx context.Context, c plan.Conn) *mtm.Error {
		state := c.State()
		if state.Undone && f.Failed != nil {
			f.Failed()
		}
		if state.Undone || state.Status != plan.Idle || f.Everywhere == nil {
			return nil
		}
		for what, to := range map[string]*string{
			"current_user": &o.Role, "session_user": &o.SessionUser, "pg_catalog.current_setting('search_path')": &o.SearchPath,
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
