package databases

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin"
	"mtm/daemon/localpg"
	"mtm/internal/mtm"
	"mtm/sql/schema"
)

// This file finds out whether the other nodes have the roles that a copy of a database needs. A role that was made on PostgreSQL's own
// port exists on one node only.

// MissingRolesMethod is the call by which a node asks another for MissingRoles.
const MissingRolesMethod = "missing_roles"

// RoleNames is the request of that call.
type RoleNames struct {
	Names []string `json:"role_names"`
}

const rolesLimit = 10 * time.Second // for a node's answer

// neededRoles are those that own something in database $1 or have privileges or settings there.
const neededRoles = `SELECT ARRAY(SELECT rolname::text FROM pg_roles r, pg_database d WHERE datname = $1 AND (
	r.oid IN (SELECT refobjid FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND (dbid = d.oid OR (classid, objid) = (d.tableoid, d.oid)))
	OR r.oid IN (SELECT setrole FROM pg_db_role_setting WHERE setdatabase = d.oid)))`

// checkRoles fails if another node lacks a role that the database needs.
func (r *Registry) checkRoles(ctx context.Context, home *pgx.Conn, name string) error {
	var needed []string
	if err := home.QueryRow(ctx, neededRoles, name).Scan(&needed); err != nil || len(needed) == 0 {
		return err
	}
	return errors.Join(admin.Each(r.cfg.Core.Status().Generation.Configured.Without(r.cfg.NodeID), func(id mtm.NodeID) error {
		var missing []string
		err := r.cfg.Dial.Call(ctx, id, rolesLimit, func(ctx context.Context, peer *admin.Conn) error {
			return peer.Call(ctx, MissingRolesMethod, RoleNames{needed}, &missing)
		})
		switch {
		case len(missing) > 0:
			return fmt.Errorf("node %d lacks roles that database %q needs: %s. A role that is made on a direct connection exists on one node: "+
				"rename it there, create it through a gateway, and move its objects with REASSIGN OWNED", id, name, schema.ListNames(missing))
		case err == nil || errors.Is(err, admin.ErrTooOld): // such a node finds out when it copies
			return nil
		}
		return fmt.Errorf("ask node %d for its roles: %w", id, err)
	})...)
}

// MissingRoles returns those of the names that no role of this node has.
func (r *Registry) MissingRoles(ctx context.Context, names []string) (missing []string, _ error) {
	conn, err := r.orderSession(ctx)
	if err != nil {
		return nil, err
	}
	defer localpg.CloseNow(conn)
	err = conn.QueryRow(ctx, `SELECT ARRAY(SELECT unnest($1::text[]) EXCEPT SELECT rolname::text FROM pg_roles ORDER BY 1)`, names).Scan(&missing)
	return missing, err
}
