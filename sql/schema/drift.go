package schema

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"mtm/internal/pg/globals"
)

// replicatedGlobals is a FROM item with the facts of the server and of its replicated databases.
const replicatedGlobals = "mtm.globals(ARRAY(SELECT datoid FROM mtm.databases) || " + globals.ThisDatabase + ")"

// withGlobals puts the queries of package globals into a script.
var withGlobals = strings.NewReplacer(":facts", globals.FactsSQL("$1"), ":statements", globals.StatementsSQL("mtm.lists_among($2)"), ":options", globals.RoleOptions,
	":lists", globals.ListsSQL("facts", "RETURN lists"), ":grantors", globals.GrantorsSQL, ":granted", globals.HasGrantor,
	":this", globals.ThisDatabase, ":replicated", replicatedGlobals, ":merged", globals.Merged(replicatedGlobals),
	":catalogs", strings.Join(globals.Catalogs, ","), ":writers", "SELECT xmin FROM "+strings.Join(globals.Catalogs, " UNION SELECT xmin FROM "))

// SharedDigests gives a digest of each thing that should be the same on all nodes, by a name for people. It is nil until schema mtm is upgraded.
func SharedDigests(ctx context.Context, conn *pgx.Conn) (digests map[string]string, err error) {
	err = conn.QueryRow(ctx, "SELECT mtm.shared_digests()").Scan(&digests)
	if pg, is := errors.AsType[*pgconn.PgError](err); is && pg.Code == "42883" {
		return nil, nil
	}
	return digests, err
}

// SendRoles makes the roles of all nodes equal to this node's, once tx is committed on all.
func SendRoles(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, "SELECT mtm.send_roles()")
	return err
}
