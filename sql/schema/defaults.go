package schema

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// ALTER DEFAULT PRIVILEGES of mtmd's role is meant for users' objects. On mtm's it would let a role write mtm.said, and so run anything on
// the other nodes, or keep all from the functions that DDL calls.

const (
	// Those privileges are moved to a schema that does not exist, and back. Nobody else sees that.
	hideDefaultsSQL = `DO $$ BEGIN IF EXISTS (SELECT FROM pg_default_acl WHERE defaclnamespace = 0) THEN -- the lock could have to wait
		UPDATE pg_default_acl SET defaclnamespace = 1 WHERE defaclnamespace = 0 AND pg_get_userbyid(defaclrole) = current_user; END IF; END $$`
	showDefaultsSQL = `DO $$ BEGIN IF EXISTS (SELECT FROM pg_default_acl WHERE defaclnamespace = 1) THEN
		UPDATE pg_default_acl SET defaclnamespace = 0 WHERE defaclnamespace = 1; END IF; END $$`
)

// creating is inTx for f that creates mtm's objects. They get no default privileges.
func creating(ctx context.Context, conn *pgx.Conn, f func(pgx.Tx) error) error {
	return inTx(ctx, conn, func(tx pgx.Tx) error {
		if err := execAll(ctx, tx, hideDefaultsSQL); err != nil {
			return err
		}
		if err := f(tx); err != nil {
			return err
		}
		return execAll(ctx, tx, showDefaultsSQL)
	})
}
