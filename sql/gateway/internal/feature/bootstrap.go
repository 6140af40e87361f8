package feature

import (
	"context"
	"encoding/json"

	"mtm/internal/mtm"
	"mtm/sql/gateway/api"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

// This file emulates mtm.init_cluster(), which does not exist in a database before it belongs to a cluster. PostgreSQL evaluates the
// arguments, the Founder creates the cluster, and PostgreSQL then runs a query that returns the call's result.

// Bootstrap intercepts a client's call of mtm.init_cluster() on a node without a cluster, and has the Founder create the cluster.
type Bootstrap struct {
	plan.Passive
	Founder api.Founder
}

const initResult = "SELECT ''::pg_catalog.void AS init_cluster"

// Split returns a substitute statement if text calls mtm.init_cluster() on a node without a cluster. It returns nil for any other text, and if
// the node is in a cluster, where PostgreSQL has the function.
func (f Bootstrap) Split(text string) []*statement.Statement {
	if !f.Founder.Clusterless() {
		return nil
	}
	if _, _, ok := statement.InitCluster(text); !ok {
		return nil
	}
	return []*statement.Statement{{Kind: statement.Read, Flags: statement.OwnSchema, End: len(text), Hide: []statement.Patch{{Len: len(text), Text: initResult}}}}
}

// Statement implements plan.Feature.
func (f Bootstrap) Statement(p *plan.Plan) {
	if len(p.Hide) != 1 || p.Hide[0].Text != initResult {
		return
	}
	if !p.Alone || p.Where != plan.Outside {
		p.Refuse(&mtm.Error{Code: "25001", Msg: "mtm.init_cluster() cannot run inside a transaction block or a pipeline"})
		return
	}
	self, peers, _ := statement.InitCluster(p.Source)
	p.Early = func(ctx context.Context, c plan.Conn) *mtm.Error {
		call, e := evaluateInit(c, self, peers)
		if e != nil {
			return e
		}
		return c.Await(ctx, plan.Wait{Run: func(ctx context.Context) *mtm.Error { return f.Founder.InitCluster(ctx, call.Self, call.Peers) }})
	}
}

// initArguments holds the evaluated arguments of a call of mtm.init_cluster().
type initArguments struct {
	Self  string   `json:"self"`
	Peers []string `json:"peers"`
}

// evaluateInit has PostgreSQL evaluate self and peers, the SQL expressions that a client has passed to mtm.init_cluster() as the addresses of this node
// and of the others. Only a superuser may do so.
func evaluateInit(c plan.Conn, self, peers string) (call initArguments, e *mtm.Error) {
	if superuser, e := c.Ask(plan.Once("SELECT pg_catalog.current_setting('is_superuser')")); e != nil {
		return call, plan.Bare(e)
	} else if superuser != "on" {
		return call, &mtm.Error{Code: "42501", Msg: "only superusers may call mtm.init_cluster()"}
	}
	text, e := c.Ask(plan.Once("SELECT pg_catalog.json_build_object('self', (" + self + ")::pg_catalog.text, 'peers', (" + peers + ")::pg_catalog.text[])"))
	switch {
	case e != nil && e.Code == mtm.CodeProtocol: // the expressions use bind parameters, for which this query has no values
		e = &mtm.Error{Code: mtm.CodeNotSupported, Msg: "mtm.init_cluster() takes no bind parameters", Hint: "Write the addresses into the statement."}
	case e == nil && (json.Unmarshal([]byte(text), &call) != nil || call.Peers == nil):
		e = &mtm.Error{Code: "22023", Msg: "peers_conninfo must be a one-dimensional array", Hint: "For a cluster of one node, use '{}'."}
	}
	return call, plan.Bare(e)
}
