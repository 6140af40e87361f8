package differential

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// columnClass is the first letter of a generated column name. Renames and copies keep it.
type columnClass byte

const (
	keyColumn      columnClass = 'k' // an integer that predicates use; every table starts with one
	stableColumn   columnClass = 'c' // equal on all servers
	computedColumn columnClass = 'g' // equal on all servers, and never assigned
	volatileColumn columnClass = 'v' // from a sequence, the clock or random(): equal among nodes only
)

// object is something that a template can name.
type object struct {
	Kind     string // the name of the hole that it fills
	Relation string // of a column, constraint, trigger, policy or rule
	Name     string // quoted, and qualified if the session's search_path needs that
	Type     string // of a column; for a domain, its base type
	TypeKind string // pg_type.typtype of Type
}

func (o object) class() columnClass {
	if o.Name[0] == '"' {
		return columnClass(o.Name[1])
	}
	return columnClass(o.Name[0])
}

// catalog is what a session sees, in an order that does not depend on OIDs.
type catalog []object

// catalogSQL leaves out schema fixture, so that no generated statement alters it.
const catalogSQL = `
WITH rel AS (
  SELECT oid, oid::regclass::text AS name, relname, relkind, relispartition, relpersistence = 't' AS temp FROM pg_class
  WHERE oid >= 16384 AND relnamespace <> 'fixture'::regnamespace AND relkind <> 't' AND NOT pg_is_other_temp_schema(relnamespace)
    AND relname !~ '^pg_toast')
SELECT kind, relation, name, type, typekind FROM (
  SELECT kind, '' AS relation, name COLLATE "C", '' AS type, '' AS typekind FROM rel, LATERAL (VALUES
    ('table', relkind IN ('r', 'p')), ('heap', relkind = 'r' AND NOT temp), ('temp', relkind = 'r' AND temp),
    ('parent', relkind = 'p'), ('view', relkind = 'v'), ('matview', relkind = 'm'), ('index', relkind IN ('i', 'I')),
    ('sequence', relkind = 'S' AND relname ~ '^q'), ('composite', relkind = 'c')) k(kind, holds) WHERE holds
  UNION ALL SELECT 'column', name, quote_ident(attname), format_type(b.oid, NULL), b.typtype::text
    FROM rel JOIN pg_attribute ON attrelid = rel.oid JOIN pg_type t ON t.oid = atttypid
    JOIN pg_type b ON b.oid = coalesce(nullif(t.typbasetype, 0), t.oid)
    WHERE attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'p', 'v', 'm')
  UNION ALL SELECT 'partition', inhparent::regclass::text, name, '', '' FROM rel JOIN pg_inherits ON inhrelid = rel.oid
    WHERE relispartition AND relkind IN ('r', 'p')
  UNION ALL SELECT 'constraint', name, quote_ident(conname), '', '' FROM rel JOIN pg_constraint ON conrelid = rel.oid WHERE contype <> 'n'
  UNION ALL SELECT 'trigger', name, quote_ident(tgname), '', '' FROM rel JOIN pg_trigger ON tgrelid = rel.oid WHERE NOT tgisinternal
  UNION ALL SELECT 'policy', name, quote_ident(polname), '', '' FROM rel JOIN pg_policy ON polrelid = rel.oid
  UNION ALL SELECT 'rule', name, quote_ident(rulename), '', '' FROM rel JOIN pg_rewrite ON ev_class = rel.oid WHERE rulename <> '_RETURN'
  UNION ALL SELECT CASE typtype WHEN 'e' THEN 'enum' ELSE 'domain' END, '', oid::regtype::text, '', '' FROM pg_type
    WHERE oid >= 16384 AND typtype IN ('e', 'd') AND typnamespace <> 'fixture'::regnamespace
  UNION ALL SELECT 'function', '', oid::regproc::text, '', '' FROM pg_proc WHERE oid >= 16384 AND proname ~ '^f\d'
  UNION ALL SELECT 'schema', '', quote_ident(nspname), '', '' FROM pg_namespace WHERE nspname ~ '^[sS]'
  UNION ALL SELECT 'role', '', quote_ident(rolname), '', '' FROM pg_roles WHERE rolname ~ '^r\d'
  UNION ALL SELECT 'eventtrigger', '', quote_ident(evtname), '', '' FROM pg_event_trigger
) objects ORDER BY 1, 2, 3`

func readCatalog(ctx context.Context, db *pgx.Conn) (catalog, error) {
	rows, _ := db.Query(ctx, catalogSQL) // CollectRows has the error
	return pgx.CollectRows(rows, pgx.RowToStructByPos[object])
}

// find lists the objects of a kind; relation is empty for kinds that belong to none.
func (c catalog) find(kind, relation string) (found []object) {
	for _, o := range c {
		if o.Kind == kind && o.Relation == relation {
			found = append(found, o)
		}
	}
	return found
}
