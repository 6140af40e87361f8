package tablelock

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/own"
	"mtm/sql/gateway/internal/patience"
	"mtm/sql/gateway/internal/plan"
)

// A statement that gives an object a name first takes that name's key from the lock manager, as PostgreSQL would wait in a catalog's unique index.
// The later of two such statements thus runs after the earlier one's commit, and PostgreSQL raises its own error or honors IF NOT EXISTS.

// maxNames is the most names that one transaction locks.
const maxNames = 1000

// creator is the session's state that decides where a statement creates an object, and whether it may.
type creator struct {
	Role   string `json:"role"`
	Schema string `json:"schema"` // the schema for a name without one; empty if it is not known
}

// whoCreates returns a creator as JSON, in hex. It does not ask for the schema if that could create the session's temporary one.
var whoCreates = plan.Declare("who_creates", plan.Qualify(`SELECT pg_catalog.encode(pg_catalog.convert_to(pg_catalog.json_build_object('role', current_user, 'schema',
  CASE WHEN pg_catalog.strpos(pg_catalog.lower(pg_catalog.current_setting('search_path')), 'pg_temp') = 0 OR pg_catalog.pg_my_temp_schema() <> 0
    THEN pg_catalog.current_schema() END)::pg_catalog.text, `+plan.TextEncoding+`), 'hex')`))

// freeNameSQL returns the schema and the identifier of a newName, unless a committed object has it or role $5 may not create one. $1 to $3 are
// its kind, name and beside, and $4 is the schema for a name without one. A schema that is not found may be the transaction's own. A routine
// counts as free, since only PostgreSQL can resolve its arguments.
const freeNameSQL = `SELECT n.schema::text, n.name::text FROM (
  SELECT p[cardinality(p)]::name AS name, CASE WHEN $1 = ANY ('{schema,extension,publication,server,role}'::text[]) THEN 'pg_catalog'
    ELSE coalesce(q[cardinality(q) - 1], $4) END::name AS schema
  FROM parse_ident($2) p, parse_ident(CASE WHEN $3 = '' THEN $2 ELSE $3 END) q
) n LEFT JOIN pg_namespace s ON s.nspname = n.schema
WHERE n.schema <> '' AND NOT starts_with(n.schema, 'pg_temp') AND CASE
  WHEN $1 = 'role' THEN (SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = $5::name)
  WHEN $1 = 'server' THEN EXISTS (SELECT FROM pg_foreign_data_wrapper w WHERE has_foreign_data_wrapper_privilege($5::name, w.oid, 'USAGE'))
  WHEN $1 = ANY ('{schema,extension,publication}'::text[]) THEN has_database_privilege($5::name, current_database(), 'CREATE')
  ELSE s.oid IS NULL OR has_schema_privilege($5::name, s.oid, 'CREATE') END
AND NOT CASE
  WHEN $1 = 'relation' THEN EXISTS (SELECT FROM pg_class WHERE relname = n.name AND relnamespace = s.oid)
    OR EXISTS (SELECT FROM pg_type WHERE typname = n.name AND typnamespace = s.oid)
  WHEN $1 = 'collation' THEN EXISTS (SELECT FROM pg_collation WHERE collname = n.name AND collnamespace = s.oid)
  WHEN $1 = 'statistics' THEN EXISTS (SELECT FROM pg_statistic_ext WHERE stxname = n.name AND stxnamespace = s.oid)
  WHEN $1 = 'schema' THEN EXISTS (SELECT FROM pg_namespace WHERE nspname = n.name)
  WHEN $1 = 'extension' THEN EXISTS (SELECT FROM pg_extension WHERE extname = n.name)
  WHEN $1 = 'publication' THEN EXISTS (SELECT FROM pg_publication WHERE pubname = n.name)
  WHEN $1 = 'server' THEN EXISTS (SELECT FROM pg_foreign_server WHERE srvname = n.name)
  WHEN $1 = 'role' THEN EXISTS (SELECT FROM pg_authid WHERE rolname = n.name)
  ELSE false END`

// freeKey returns the key of a name, and false if the name needs no lock or the lookup fails. It uses the gateway's own connection, because the
// session's snapshot and caches may be older than the object.
func (f *Feature) freeKey(n newName, by creator) (mtm.LockKey, bool) {
	found, err := own.LookUp(f.Own, func(ctx context.Context, conn *pgx.Conn) ([]mtm.TableName, error) {
		rows, _ := conn.Query(ctx, freeNameSQL, n.kind, n.name, n.beside, by.Schema, by.Role) // rows has the error
		return pgx.CollectRows(rows, pgx.RowToStructByPos[mtm.TableName])
	})
	if err != nil {
		f.Log.Debug("could not look up the name of a new object", "err", err)
	}
	if len(found) == 0 {
		return mtm.LockKey{}, false
	}
	key := mtm.LockKey{Table: found[0]}
	if n.kind != "relation" {
		key.Table.Name = n.kind + " " + key.Table.Name
	}
	if n.signature != "" {
		key.Table.Name += fmt.Sprintf(" %08x", crc32.ChecksumIEEE([]byte(n.signature)))
	}
	return key, true
}

// lockNeeds takes the locks of one statement: the tables of want, and then the names of n. PostgreSQL uses that order too. c is nil if the backend
// waits for these locks in a statement.
func (f *Feature) lockNeeds(ctx context.Context, c plan.Conn, n needs, by creator, want lockPlan) *mtm.Error {
	if len(n.names) > 0 && n.names[0].beside != "" && len(want.tables) > 0 {
		by.Schema = want.tables[0].Schema
	}
	var keys []mtm.LockKey
	names := slices.DeleteFunc(slices.Clone(n.names), func(name newName) bool {
		key, free := f.freeKey(name, by)
		if free {
			keys = append(keys, key)
		}
		return !free
	})
	taken := func(i int) bool { _, free := f.freeKey(names[i], by); return !free }
	if len(names) > 0 {
		want.moot = func() bool { return taken(0) }
	} else if n.ifNew {
		return nil
	}
	if e := f.lockTables(ctx, c, want); e != nil {
		return e
	}
	for i, key := range keys {
		if len(f.names) >= maxNames || slices.Contains(f.names, key) {
			continue
		}
		switch e := f.takeName(ctx, c, key); {
		case e != nil:
			return e
		case taken(i): // the statement will create nothing, so nobody need wait for its transaction
			f.Locks.Release(f.PID, key, mtm.LockAccessExclusive, mtm.GID{})
		default:
			f.names = append(f.names, key)
		}
	}
	return nil
}

// takeName waits for a name's key, as long as the session's timeouts allow.
func (f *Feature) takeName(ctx context.Context, c plan.Conn, key mtm.LockKey) *mtm.Error {
	got := false
	e := await(ctx, c, plan.Wait{Run: f.acquiring(key, mtm.LockAccessExclusive, c != nil, &got)})
	if e == nil && !got {
		e = patience.Await(ctx, c, patience.Wait{
			Run: f.acquiring(key, mtm.LockAccessExclusive, false, &got), Detail: "It waited for a transaction that creates an object of the same name.",
		})
	}
	if e != nil && got {
		f.Locks.Release(f.PID, key, mtm.LockAccessExclusive, mtm.GID{})
	}
	return e
}

func (f *Feature) releaseNames() {
	for _, key := range f.names {
		f.Locks.Release(f.PID, key, mtm.LockAccessExclusive, f.gid)
	}
	f.names = nil
}

// The OIDs of pg_default_acl, which mtm's event triggers lock for all DDL, and of pg_authid, which CREATE ROLE locks.
const defaultACLOID, authIDOID = 826, 1260

// defines reports whether a transaction with these locks has DDL that is not rolled back. PostgreSQL does not show which.
func defines(held []heldLock) bool {
	return slices.ContainsFunc(held, func(l heldLock) bool {
		return (l.OID == defaultACLOID || l.OID == authIDOID) && l.Mode != mtm.LockAccessShare.String()
	})
}
