package schema

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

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
