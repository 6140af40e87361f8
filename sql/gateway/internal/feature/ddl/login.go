package ddl

import (
	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/gateway/internal/plan"
	"mtm/sql/statement"
)

var errLoginWrites = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "a login trigger cannot write to a table in a cluster",
	Detail: "PostgreSQL would commit that write on one node only. So a login is read-only, and the trigger would make every login fail.",
	Hint:   "Record logins with log_connections, or have the function trap read_only_sql_transaction.",
}

// refuseLoginWrites refuses to create a login event trigger whose function writes to a table and traps no error. Logins are read-only, so the
// trigger would make every login fail.
func refuseLoginWrites(p *plan.Plan) {
	if p.OnLogin == "" {
		return
	}
	reach := p.State.Node.Catalog.Reach(graph.Node{Kind: graph.Call, Name: p.OnLogin})
	if len(reach.Relations[graph.Write]) > 0 && reach.All()&statement.Undoes == 0 {
		p.Refuse(errLoginWrites)
	}
}
