package differential

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// laterFeatures are those that PostgreSQL has from a major version on.
var laterFeatures = []struct {
	since int
	feature
}{
	{16, feature{"PostgreSQL 16", 3, anywhere, []string{
		`CREATE TABLE {newtable} (k int PRIMARY KEY, c1 int, c2 text STORAGE EXTERNAL) ;; {firstrows}`,
		`ALTER TABLE {table} ALTER {textcol} SET STORAGE DEFAULT`,
		`ALTER TABLE {table} ADD {newcol} int DEFAULT 0x1F + 1_000`,
		`ALTER TABLE {table} ADD {newcol} json DEFAULT JSON_OBJECT('a': {n})`,
		`ALTER TABLE {table} ADD CHECK ({textcol} IS NOT JSON OBJECT)`,
		`CREATE STATISTICS ON {k}, {intcol} FROM {table}`,
		`CREATE TABLE {newtable} AS SELECT {k}, any_value({k}) AS c1 FROM (TABLE {table}) GROUP BY 1`,
	}}},
	{16, feature{"roles of PostgreSQL 16", 1, inDo, []string{
		`GRANT {role} TO {role2} WITH INHERIT FALSE, SET TRUE`,
		`GRANT {role} TO {role2} ;; REVOKE SET OPTION FOR {role} FROM {role2}`,
	}}},
	{17, feature{"PostgreSQL 17", 5, anywhere, []string{
		`MERGE INTO {table} t USING generate_series({n}, 9) g ON t.{k} = g WHEN NOT MATCHED BY SOURCE AND t.{k} % 3 = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET {col} = {value}`,
		`MERGE INTO {view} t USING generate_series({n}, 9) g ON t.{k} = g WHEN MATCHED THEN UPDATE SET {intcol} = {n2}`,
		`WITH merged AS (MERGE INTO {table} t USING (VALUES ({n})) s(g) ON t.{k} = g WHEN MATCHED THEN DELETE RETURNING merge_action() AS a) INSERT INTO fixture.journal (c1) SELECT a FROM merged`,
		`ALTER TABLE {table} ADD g{id} bigint GENERATED ALWAYS AS ({k} + 1) STORED ;; ALTER TABLE {table} ALTER g{id} SET EXPRESSION AS ({k} * 2)`,
		`ALTER TABLE {table} ADD g{id} date GENERATED ALWAYS AS (JSON_VALUE('"01/02/2003"'::jsonb, '$' RETURNING date)) STORED`,
		`ALTER TABLE {table} ADD v{id} int DEFAULT random(1, 1000)`,
		`ALTER TABLE {table} ALTER {textcol} SET STATISTICS DEFAULT, SET ACCESS METHOD DEFAULT`,
		`CREATE TABLE {newtable} (k int, c1 int, c2 text, v1 int GENERATED ALWAYS AS IDENTITY) PARTITION BY HASH (k) ;; {halves} ;; {firstrows}`,
		`CREATE TABLE {newtable} AS SELECT * FROM JSON_TABLE('[1, 2, 3]', '$[*]' COLUMNS (k int PATH '$', c2 text PATH '$'))`,
		`ALTER TABLE {table} ADD {newcol} text COLLATE pg_c_utf8`,
		`GRANT MAINTAIN ON {table} TO {grantee}`,
	}}},
	{18, feature{"PostgreSQL 18", 8, anywhere, []string{
		`CREATE TABLE {newtable} (k int, c1 int, c2 text, g1 int GENERATED ALWAYS AS (c1 * 2) VIRTUAL) ;; {firstrows} ;; UPDATE {newtable} SET c1 = {n} WHERE k > {n2}`,
		`ALTER TABLE {table} ADD g{id} bigint GENERATED ALWAYS AS ({k} + 1)`,
		`ALTER TABLE {table} ADD CONSTRAINT n{id} NOT NULL {intcol} NOT VALID`,
		`ALTER TABLE {table} ADD {newcol} int ;; ALTER TABLE {table} ADD CONSTRAINT n{id} NOT NULL {newcol} NOT VALID ;; ALTER TABLE {table} ADD v{id} float8 DEFAULT random()`,
		`ALTER TABLE {heap} ADD CONSTRAINT n{id} NOT NULL {k} NO INHERIT`,
		`ALTER TABLE {table} ADD CHECK ({k} < {n}) NOT ENFORCED`,
		`ALTER TABLE {table} ADD FOREIGN KEY ({intcol}) REFERENCES {table2} ({otherk}) NOT ENFORCED`,
		`ALTER TABLE {table} ALTER CONSTRAINT {constraint} ENFORCED`,
		`ALTER TABLE {table} ALTER CONSTRAINT {constraint} NOT ENFORCED`,
		`CREATE TABLE {newtable} (k int, c1 int, c2 text, g1 int4range GENERATED ALWAYS AS (int4range(k, k + 1)) STORED, c3 int4range DEFAULT '[1,2)', UNIQUE (c3, g1 WITHOUT OVERLAPS)) ;; {firstrows}`,
		`ALTER TABLE {table} ADD v{id} uuid DEFAULT uuidv7()`,
		`WITH changed AS (UPDATE {table} SET {intcol} = {n} WHERE {where} RETURNING old.{intcol} AS was) INSERT INTO fixture.journal (c1) SELECT sum(was) FROM changed`,
		`ALTER DEFAULT PRIVILEGES GRANT SELECT ON LARGE OBJECTS TO {grantee}`,
	}}},
}

// features are those that the plain server has. No node is older than that server.
func (s *servers) features(t *testing.T) []feature {
	plain, err := s.observer(t.Context(), plainID)
	require.NoError(t, err)
	var major int
	require.NoError(t, plain.QueryRow(t.Context(), "SELECT current_setting('server_version_num')::int / 10000").Scan(&major))
	all := slices.Clone(commonFeatures)
	for _, later := range laterFeatures {
		if later.since <= major {
			all = append(all, later.feature)
		}
	}
	return all
}
