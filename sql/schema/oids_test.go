package schema

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testsize"
)

const typesWithOIDs = `CREATE TYPE e AS ENUM ('a', 'b'); CREATE DOMAIN d AS e; CREATE TYPE r AS RANGE (subtype = e); CREATE TYPE c AS (n int, v d[]);
	CREATE FUNCTION label(e) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1::text';
	CREATE FUNCTION parsed(e) RETURNS int IMMUTABLE RETURN hashenum($1);
	CREATE FUNCTION quoted(e) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN hashenum($1); END';
	CREATE FUNCTION opaque(regclass) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1::int';
	CREATE TYPE plain AS (n int); CREATE TABLE parent (); CREATE TABLE child (n int) INHERITS (parent);
	CREATE FUNCTION harmless(e) RETURNS int IMMUTABLE RETURN 1;
	CREATE TABLE sound (p plain, c child[], v e, g int GENERATED ALWAYS AS (harmless(v)) STORED) PARTITION BY HASH (p, c);
	CREATE TABLE old (v e) PARTITION BY HASH (v); CREATE TABLE old0 PARTITION OF old FOR VALUES WITH (MODULUS 2, REMAINDER 0)`

var oidDependent = []string{
	`CREATE TABLE t (v e) PARTITION BY HASH (v)`,
	`CREATE TABLE t (n int, v d) PARTITION BY HASH (n, v)`,
	`CREATE TABLE t (v e[]) PARTITION BY HASH (v)`,
	`CREATE TABLE t (v r_multirange) PARTITION BY HASH (v)`,
	`CREATE TABLE t (v c) PARTITION BY HASH (v)`,
	`CREATE TABLE t (n int) PARTITION BY HASH ((CASE n WHEN 1 THEN 'a'::e ELSE 'b' END))`,
	`CREATE TABLE t (v e) PARTITION BY LIST ((hashenum(v) % 2))`,
	`CREATE TABLE t (v e) PARTITION BY RANGE (parsed(v))`,
	`CREATE TABLE t (v regtype) PARTITION BY HASH (v)`,
	`CREATE TABLE t (v regclass[]) PARTITION BY RANGE (v)`,
	`CREATE TABLE t (v regclass) PARTITION BY LIST ((v::oid))`,
	`CREATE TABLE t PARTITION OF sound FOR VALUES WITH (MODULUS 2, REMAINDER 0) PARTITION BY HASH (v)`,
	`CREATE SCHEMA s CREATE TABLE t (v public.e) PARTITION BY HASH (v)`,
	`CREATE TABLE t (v e, g int GENERATED ALWAYS AS (quoted(v)) STORED)`,
	`CREATE TABLE t (v e[], g int8 GENERATED ALWAYS AS (hash_array_extended(v, 0)) STORED)`,
	`CREATE TABLE t (g oid GENERATED ALWAYS AS (tableoid) STORED)`,
	`CREATE TABLE t (g text GENERATED ALWAYS AS (tableoid::text) STORED)`,
	`CREATE TABLE t (v regclass, g int GENERATED ALWAYS AS (v) STORED)`,
	`CREATE TABLE t (v regclass, g int8 GENERATED ALWAYS AS (v) STORED)`,
	`CREATE TABLE t (v regclass, g int GENERATED ALWAYS AS (opaque(v)) STORED)`,
	`CREATE TABLE t (v regclass, g bool GENERATED ALWAYS AS (v < 'old'::regclass) STORED)`,
	`CREATE TABLE t (v regclass, g text GENERATED ALWAYS AS (v::oid::text) STORED)`,
	`CREATE TABLE t (v regclass[], g oid[] GENERATED ALWAYS AS (v) STORED)`,
	`ALTER TABLE sound ADD CHECK (hashenum(v) > 0)`,
	`ALTER DOMAIN d ADD CHECK (hashenum(VALUE::e) > 0) NOT VALID`,
	`CREATE UNIQUE INDEX ON old0 ((hashenum(v) % 2))`,
	`ALTER TYPE plain ADD ATTRIBUTE v d`,
	`ALTER TABLE parent ADD v regclass`,
	`CREATE OR REPLACE FUNCTION harmless(e) RETURNS int IMMUTABLE RETURN parsed($1)`,
}

var oidIndependent = []string{
	`CREATE TABLE t (v e, w regclass) PARTITION BY RANGE (v)`,
	`CREATE TABLE t (v regclass) PARTITION BY LIST (v)`,
	`CREATE TABLE t (v e, o oid, a int[]) PARTITION BY HASH (label(v), o, a)`,
	`CREATE TABLE t (v c) PARTITION BY HASH (((v).n))`,
	`CREATE TEMP TABLE t (v e) PARTITION BY HASH (v)`,
	`CREATE TABLE t (b bool GENERATED ALWAYS AS (tableoid = 't'::regclass) STORED, c regclass GENERATED ALWAYS AS (tableoid) STORED, CHECK (tableoid::regclass::text = 't'))`,
	`CREATE TABLE t (l regconfig, s text, g tsvector GENERATED ALWAYS AS (to_tsvector(l, s) || to_tsvector('english', s)) STORED)`,
	`CREATE TABLE t (b bool GENERATED ALWAYS AS (tableoid = 't'::regclass::oid) STORED)`, // as pg_dump spells it
	`CREATE TABLE t (v regclass, EXCLUDE (v WITH =) WHERE (v IN ('old'::regclass, 'old0'::regclass)))`,
	`CREATE INDEX ON old0 (hashenum(v))`,
	`ALTER TYPE plain ADD ATTRIBUTE v text`,
	`ALTER TYPE e ADD VALUE 'c'`,
	`ALTER TABLE old ADD n int`,
	`ALTER TABLE old RENAME v TO w`,
	`ALTER TABLE old DETACH PARTITION old0`,
	`CREATE TABLE old1 PARTITION OF old FOR VALUES WITH (MODULUS 2, REMAINDER 1)`,
	`DROP TABLE old`,
}

func TestDefinitionsThatDependOnOIDs(t *testing.T) {
	testsize.Long(t)
	node := connectWith(t, newDatabase(t), "postgres", "default_transaction_read_only=off", "jit=off")
	mustExec(t, node, typesWithOIDs)
	facts, err := ReadFacts(t.Context(), node)
	require.NoError(t, err)
	require.Contains(t, Differences(facts), CheckResult{
		Name: "oid_dependent", Severity: Warning, Fix: OIDDependentFix, Detail: "these depend on OIDs, which differ between nodes: partition key of table public.old",
	})
	for _, sql := range slices.Concat(oidDependent, oidIndependent) {
		mustExec(t, node, "BEGIN; "+sql)
		found, err := OIDDependent(t.Context(), node)
		require.NoError(t, err)
		assert.Equal(t, slices.Contains(oidDependent, sql), len(found) > 1, "%s: %q", sql, found)
		mustExec(t, node, "ROLLBACK")
	}

	require.NoError(t, Install(t.Context(), node, threeNodes(1)))
	conn := gatewaySession(t, node, "postgres")
	for _, sql := range oidDependent {
		assert.ErrorContains(t, tryCommit(t, conn, topLevel(sql)), "depends on OIDs, which differ between nodes (SQLSTATE 0A000)", sql)
	}
	for _, sql := range oidIndependent {
		assert.NoError(t, tryCommit(t, conn, topLevel(sql)), sql)
	}
}
