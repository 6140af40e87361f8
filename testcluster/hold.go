package testcluster

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// HoldTable keeps writers out of a table of schema mtm until the session that it returns ends its transaction. The first lock makes the
// session one of mtmd's own: mtmd ends any other that holds such a table for two seconds.
func (n *Node) HoldTable(name string) *pgx.Conn {
	n.c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callWait)
	defer cancel()
	conn := n.ConnectPg()
	_, err := conn.Exec(ctx, "BEGIN READ WRITE; LOCK mtm.said IN ROW SHARE MODE; LOCK "+pgx.Identifier{"mtm", name}.Sanitize()+" IN SHARE MODE")
	if err != nil {
		n.c.t.Fatalf("node %d: %v", n.ID, err)
	}
	return conn
}
