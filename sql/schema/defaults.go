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

	// revokeDefaultsSQL takes back what an older release has granted that way, if it allows more than reading. The scripts grant the exceptions,
	// and revoke the functions from public.
	revokeDefaultsSQL = `DO $$ DECLARE one text; BEGIN FOR one IN
		SELECT format('REVOKE %s ON %s FROM %s CASCADE', a.privilege_type, o.name, CASE a.grantee WHEN 0 THEN 'public' ELSE a.grantee::regrole::text END)
		FROM (SELECT * FROM mtm.schema_members() WHERE key = ANY (mtm.own_objects())) m, LATERAL (
			SELECT 'r', 'TABLE ' || oid::regclass, relacl FROM pg_class WHERE (tableoid, oid) = (m.classid, m.objid) AND relkind <> 'S'
			UNION ALL SELECT 'f', 'ROUTINE ' || oid::regprocedure, proacl FROM pg_proc WHERE (tableoid, oid) = (m.classid, m.objid)
			UNION ALL SELECT 'n', 'SCHEMA mtm', nspacl FROM pg_namespace WHERE nspname = 'mtm' AND m.objid = 'mtm.version'::regclass
		) o (kind, name, acl), aclexplode(o.acl) a
		WHERE a.grantee <> a.grantor AND a.privilege_type NOT IN ('SELECT', 'USAGE') AND (o.kind <> 'f' OR a.grantee NOT IN (0, 'mtm_admin'::regrole))
			AND (a.grantee, a.privilege_type, o.name) NOT IN ((0, 'INSERT', 'TABLE mtm.setvals'), (0, 'INSERT', 'TABLE mtm.local_tables'))
			AND EXISTS (SELECT FROM pg_default_acl d, aclexplode(d.defaclacl) g
				WHERE (d.defaclrole, d.defaclobjtype::text, g.grantee, g.privilege_type) = (a.grantor, o.kind, a.grantee, a.privilege_type) AND d.defaclnamespace <= 1)
	LOOP EXECUTE one; END LOOP; END $$`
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
