package differential

import (
	"fmt"
	"strings"
)

// pin is a setting that all sessions of an episode have from their login on, and never change. So fixture.pinned, which depends on it, is
// immutable in that episode, and any table may use it.
//
// fixture.unpinned depends on settings that do change. Then the content of an index depends on when it was built, and on whether an update
// has found room in its page. So only three tables of the fixture use it, in ways that give one result. The generated column counts as
// volatile, because the cluster computes it again at each UPDATE (docs/tables.md).
type pin struct {
	name, value string
	shows       string // an expression over the integer n that depends on it
}

var pins = []pin{
	{"TimeZone", "Pacific/Chatham", "extract(hour FROM to_timestamp(n % 1000 * 3600))"},
	{"DateStyle", "German, DMY", "make_date(2001, 2, 3) + (n % 1000)::int"},
	{"IntervalStyle", "iso_8601", "make_interval(days => (n % 1000)::int)"},
	{"extra_float_digits", "-2", "n / 7::float8"},
	{"bytea_output", "escape", "int8send(n)"},
}

func (p pin) String() string { return p.name + " = " + literal(p.value) }

func (p pin) fixture() []string {
	const function = `CREATE FUNCTION fixture.%s(n bigint) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN hashtext(concat(%s)); END';`
	var all []string
	for _, other := range pins {
		all = append(all, other.shows)
	}
	return []string{fmt.Sprintf(function+function, "pinned", p.shows, "unpinned", strings.Join(all, ", ")) + `
CREATE TABLE fixture.computed (k int PRIMARY KEY, c1 int, g1 int GENERATED ALWAYS AS (fixture.unpinned(k)) STORED);
CREATE TABLE fixture.indexed (k int PRIMARY KEY); CREATE INDEX ON fixture.indexed (fixture.unpinned(k));
CREATE TABLE fixture.parted (k int) PARTITION BY RANGE (fixture.unpinned(k));
CREATE TABLE fixture.parted1 PARTITION OF fixture.parted FOR VALUES FROM (0) TO (MAXVALUE); CREATE TABLE fixture.parted2 PARTITION OF fixture.parted DEFAULT;
GRANT ALL ON fixture.computed, fixture.indexed, fixture.parted TO PUBLIC`}
}

// emptyUnpinned comes before a copy, which like a restore cannot know the settings that each row was written with.
const emptyUnpinned = `TRUNCATE fixture.computed, fixture.indexed, fixture.parted`

const derivedValues = "values derived under a setting"

// derivedFeatures make what each node might compute for itself, and differently.
var derivedFeatures = []feature{
	{"DDL that computes values", 8, anywhere, []string{
		`ALTER TABLE {table} ADD v{id} text DEFAULT {varying}, ALTER v{id} SET DEFAULT {decoy}`,
		`ALTER TABLE {table} ADD v{id} float8 DEFAULT random(), ALTER COLUMN v{id} SET DEFAULT 0`,
		`ALTER TABLE {table} ADD v{id} text DEFAULT {varying} ;; ALTER TABLE {table} ALTER v{id} DROP DEFAULT`,
		`ALTER TABLE {table} ADD v{id} text DEFAULT {varying}, ALTER {k} TYPE bigint`,
		`ALTER TABLE {table} ADD v{id} int ;; ALTER TABLE {table} ALTER v{id} SET DATA TYPE text USING {varying}`,
		`CREATE DOMAIN fixture.vd{id} AS text DEFAULT {varying} ;; ALTER TABLE {table} ADD v{id} fixture.vd{id}`,
		`ALTER TABLE {table} ADD {newcol} text DEFAULT {decoy}`,
	}},
	{"DDL that reads a setting", 5, anywhere, []string{
		`{settenant} ;; ALTER TABLE {table} ADD {newcol} int DEFAULT {tenant} ;; ALTER TABLE {table} ALTER {newcol} DROP DEFAULT`,
		`{settenant} ;; ALTER TABLE {table} ALTER {intcol} TYPE bigint USING {tenant}`,
		`{settenant} ;; ALTER TABLE {table} ADD CONSTRAINT n{id} CHECK ({tenant} = {n}) ;; ALTER TABLE {table} DROP CONSTRAINT n{id}`,
		`{settenant} ;; CREATE FUNCTION {in}f{id}(n bigint) RETURNS bigint IMMUTABLE LANGUAGE sql SET app.tenant FROM CURRENT RETURN n`,
		`SET LOCAL {setting} ;; ALTER TABLE {table} ADD {newcol} int ;; ALTER TABLE {table} ALTER {newcol} TYPE text USING fixture.unpinned({k})`,
	}},
	{"DDL that computes a setting's name", 1, topLevel, []string{
		`SET app.region = {n} ;; ALTER TABLE {table} ALTER {intcol} TYPE bigint USING fixture.setting('region')`,
	}},
	{derivedValues, 7, anywhere, []string{
		`CREATE INDEX ON {table} (fixture.pinned({k})) ;; INSERT INTO {table} ({k}) SELECT g FROM {keys}`,
		`CREATE INDEX ON {table} (({k} + 0)) WHERE fixture.pinned({k}) > 0`,
		`ALTER TABLE {table} ADD g{id} int GENERATED ALWAYS AS (fixture.pinned({k})) STORED`,
		`ALTER TABLE fixture.computed ALTER g1 TYPE bigint ;; ALTER TABLE fixture.computed ALTER g1 TYPE int`,
		`CREATE TABLE {newtable} (k int, c1 int, c2 text) PARTITION BY HASH (fixture.pinned(k)) ;; {halves} ;; {firstrows}`,
	}},
	{"values derived under changing settings", 4, anywhere, []string{
		`INSERT INTO {unpinned} (k) SELECT g FROM {keys}`,
		`SET LOCAL {setting} ;; INSERT INTO {unpinned} (k) SELECT g FROM {keys}`,
		`UPDATE fixture.computed SET c1 = {n}`,
		`DELETE FROM {unpinned} WHERE k % 8 = {n}`,
	}},
	{"hashes of enums", 1, anywhere, []string{
		`CREATE TABLE {newtable} (k int, c1 {enum}) PARTITION BY HASH (c1) ;; {halves} ;; INSERT INTO {newtable} SELECT 1, unnest(enum_range(NULL::{enum}))`,
		`ALTER TABLE {table} ADD {newcol} {enum} DEFAULT 'a' ;; CREATE INDEX ON {table} USING hash ({newcol})`,
	}},
	{"regclass values", 2, anywhere, []string{
		`{registry} ;; INSERT INTO fixture.registry VALUES ({key}, $r${heap}$r$)`,
		`{registry} ;; CREATE TABLE t{id} ({shape}) ;; INSERT INTO fixture.registry VALUES ({key}, 't{id}') ;; DROP TABLE t{id}`,
		`UPDATE fixture.registry SET k = -k`,
		`DELETE FROM fixture.registry WHERE c1 NOT IN (SELECT oid FROM pg_class)`,
	}},
	{"inherited columns", 3, anywhere, []string{
		`CREATE TABLE {newtable} (c{id} text DEFAULT 'own') INHERITS ({heap}) ;; ALTER TABLE {heap} ADD {newcol} text DEFAULT 'inherited' ;; INSERT INTO {newtable} ({k}) VALUES ({key})`,
		`CREATE TABLE {newtable} (c{id} int, {newcol} {type}, LIKE {heap} INCLUDING CONSTRAINTS) ;; ALTER TABLE {newtable} DROP c{id}, INHERIT {heap} ;; INSERT INTO {newtable} ({k}) VALUES ({key})`,
		`CREATE TABLE {newtable} () INHERITS ({heap}, {heap2})`,
	}},
	{"replica identity", 3, anywhere, []string{
		`CREATE TABLE {newtable} (k int, c1 int, c2 text) ;; {firstrows} ;; ALTER TABLE {newtable} REPLICA IDENTITY FULL ;; ALTER TABLE {newtable} ADD PRIMARY KEY (k)`,
		`ALTER TABLE IF EXISTS ONLY {heap} ADD PRIMARY KEY ({k}), REPLICA IDENTITY FULL`,
		`ALTER TABLE {heap} ADD PRIMARY KEY ({k}) ;; COMMENT ON TABLE {heap} IS $r$; alter table {heap} replica identity full$r$`,
	}},
}
