package differential

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/mtm"
)

// ballastRows of 1,000 bytes are well above the size from which PostgreSQL streams a transaction to mtm.
const ballastRows = 2 * mtm.OpenPad / 1000

// spilledChanges is more than PostgreSQL reads back from disk at once. It sends no abort for a subtransaction that took several reads.
const spilledChanges = 4500

// holePattern matches {name} and {name2}. Within a template, the same hole is the same text; a digit asks for another choice.
var holePattern = regexp.MustCompile(`\{([a-z]+)\d?\}`)

// filling is one attempt to fill the holes of a template.
type filling struct {
	*generator
	filled  map[string]string
	subject string // the first relation that the template names: columns, constraints and the like are its own
	column  object // the latest column; {value} is of its type
	missing bool   // the database has nothing for some hole
}

// fill gives the statements of a template, or none if the database lacks an object that it needs.
func (g *generator) fill(template string) []string {
	f := filling{generator: g, filled: map[string]string{}}
	sql := f.expand(template)
	if f.missing {
		return nil
	}
	return strings.Split(sql, " ;; ")
}

func (f *filling) expand(template string) string {
	return holePattern.ReplaceAllStringFunc(template, func(hole string) string {
		if _, known := f.filled[hole]; !known {
			f.filled[hole] = f.hole(holePattern.FindStringSubmatch(hole)[1])
		}
		return f.filled[hole]
	})
}

func (f *filling) hole(name string) string {
	if choices, ok := phrases[name]; ok {
		return f.expand(pick(f.rand, choices))
	}
	switch name {
	case "table", "heap", "temp", "parent", "view", "matview":
		relation := f.choose(f.catalog.find(name, "")).Name
		if f.subject == "" {
			f.subject = relation
		}
		return relation
	case "index", "sequence", "composite", "enum", "domain", "function", "schema", "role", "eventtrigger":
		return f.choose(f.catalog.find(name, "")).Name
	case "partition", "constraint", "trigger", "policy", "rule":
		return f.choose(f.catalog.find(name, f.subject)).Name
	case "setting":
		setting := f.hole("anysetting")
		f.missing = f.missing || strings.HasPrefix(setting, f.pin.name)
		return setting
	case "decoy":
		return literal(pick(f.rand, decoys))
	case "id":
		f.names++
		return strconv.Itoa(f.names)
	case "n":
		return strconv.Itoa(1 + f.rand.IntN(8))
	case "key":
		return strconv.Itoa(f.newKeys(1))
	case "keys":
		return f.series(1 + f.rand.IntN(12))
	case "manykeys":
		return f.series(mtm.OpenPad / 100) // a decoded row takes over 100 bytes
	case "ballastkeys":
		return f.series(ballastRows)
	case "spilledkeys":
		return f.series(spilledChanges)
	case "spilledbytes":
		return strconv.Itoa(spilledChanges * 2000) // a TOAST chunk has a little less
	}
	return f.columnHole(name)
}

func (f *filling) columnHole(name string) string {
	switch name {
	case "k":
		return f.choose(f.columns(f.subject, keyColumn)).Name
	case "otherk":
		return f.choose(f.columns(f.expand("{table2}"), keyColumn)).Name
	case "col":
		f.column = f.choose(f.columns(f.subject, stableColumn))
		return f.column.Name
	case "intcol":
		return f.columnOfType("integer")
	case "textcol":
		return f.columnOfType("text")
	case "timecol":
		return f.columnOfType("timestamp without time zone")
	case "vcol":
		return f.choose(f.columns(f.subject, volatileColumn)).Name
	case "anycol":
		return f.choose(f.columns(f.subject, stableColumn, computedColumn, volatileColumn)).Name
	case "value":
		return f.value(f.column)
	case "cols", "values":
		var list []string
		for _, c := range f.columns(f.subject, keyColumn, stableColumn) {
			if name == "cols" {
				list = append(list, c.Name)
			} else {
				list = append(list, f.value(c))
			}
		}
		return strings.Join(list, ", ")
	}
	panic("a template has the unknown hole " + name)
}

func (f *filling) choose(among []object) object {
	if len(among) == 0 {
		f.missing = true
		return object{Name: "missing"}
	}
	return pick(f.rand, among)
}

func (f *filling) columns(relation string, classes ...columnClass) []object {
	return slices.DeleteFunc(f.catalog.find("column", relation), func(c object) bool { return !slices.Contains(classes, c.class()) })
}

func (f *filling) columnOfType(name string) string {
	f.column = f.choose(slices.DeleteFunc(f.columns(f.subject, stableColumn), func(c object) bool { return c.Type != name }))
	return f.column.Name
}

// value is an expression of the column's type over the integer g.
func (f *filling) value(c object) string {
	switch {
	case c.class() == keyColumn:
		return "g"
	case c.TypeKind == "e":
		return fmt.Sprintf("enum_first(NULL::%s)", c.Type)
	case c.TypeKind == "c":
		return fmt.Sprintf("jsonb_populate_record(NULL::%s, jsonb_build_object('a', g))", c.Type)
	case len(values[c.Type]) == 0 || f.rand.IntN(12) == 0:
		return "NULL::" + c.Type
	}
	return fmt.Sprintf("(%s)::%s", f.expand(pick(f.rand, values[c.Type])), c.Type)
}

// newKeys reserves count keys that no row has yet, and gives the first. Keys below 10 are those of a table's first rows.
func (f *filling) newKeys(count int) int {
	f.keys += count
	return 10 + f.keys - count
}

func (f *filling) series(count int) string {
	first := f.newKeys(count)
	return fmt.Sprintf("generate_series(%d, %d) g", first, first+count-1)
}

// values are expressions over the integer g, by type. Integers stay among the first keys, so that foreign keys find a parent.
var values = map[string][]string{
	"integer":                     {"abs(g) % 8 + 1", "abs(g) % 3 + 1"},
	"bigint":                      {"g * 4000000000", "abs(g) % 8 + 1"},
	"numeric":                     {"g / 7.0", "'NaN'", "1.500"},
	"double precision":            {"g / 7.0", "'-Infinity'", "'-0'", "0.1::float8 + 0.2::float8"},
	"text":                        {"g", "'it''s ' || g", `E'a\\b\n\t"ü€;' || g`, "''", "{decoy}"},
	"character varying":           {"g", "'x '"},
	"citext":                      {"'Key' || g"},
	"boolean":                     {"g % 2 = 0"},
	"bytea":                       {"int4send(g)", "''"},
	"date":                        {"date '2001-02-03' + g", "'infinity'"},
	"timestamp without time zone": {"timestamp '2001-02-03 04:05:06.789' + g * interval '1 hour'"},
	"timestamp with time zone":    {"'2001-02-03 04:05'", "to_timestamp(g)"},
	"interval":                    {"g * interval '-1 day 1 second'", "'-1 month -2 hours'"},
	"json":                        {`'[1,  ' || g || ']'`},
	"jsonb":                       {"jsonb_build_object('g', g)", "'null'"},
	"integer[]":                   {"ARRAY[g, NULL]", "'[0:1]={1,2}'"},
	"point":                       {"point(g, 0.1)"},
	"int4range":                   {"int4range(g, g + 1)", "'empty'"},
	"uuid":                        {"md5(g::text)"},
}

// phrases are the holes that stand for one of several texts.
var phrases = map[string][]string{
	"in":        {"", "", "public.", "{schema}."},
	"newtable":  {"{in}t{id9}", "{in}t{id9}", `{in}"T {id9};'"`, `{in}"t{id9} {keywords}"`},
	"newcol":    {"c{id8}", "c{id8}", `"c {id8}"""`, `"c{id8} {keywords}"`},
	"cascade":   {"", " CASCADE"},
	"where":     {"{k} = {n}", "{k} % 3 = {n} % 3", "{k} BETWEEN {n} AND 40", "{k} % 2 = 0"},
	"grantee":   {"{role}", "{role}", "PUBLIC"},
	"privilege": {"ALL", "SELECT", "INSERT, UPDATE", "DELETE, TRUNCATE"},
	"action":    {"", " ON DELETE CASCADE ON UPDATE CASCADE", " ON DELETE SET NULL", " DEFERRABLE INITIALLY DEFERRED"},
	"events":    {"INSERT", "INSERT OR UPDATE OR DELETE", "UPDATE OR DELETE"},
	"firstrows": {"INSERT INTO {newtable} (k, c1, c2) SELECT g, g, g FROM generate_series(1, 8) g"},
	"violation": {
		"{failedupsert}", "{failedupsert}", "{failedupsert}",
		"INSERT INTO fixture.strict VALUES (1, 2, repeat('x', 5000))",
		"INSERT INTO fixture.strict SELECT g, 5 - g FROM generate_series(2, 4) g",
		"INSERT INTO fixture.strict VALUES (2, 2), (3, NULL)",
		"UPDATE fixture.strict SET c2 = repeat('x', 5000), c1 = NULL",
	},
	"failedupsert": {
		"INSERT INTO fixture.strict VALUES (2, 1) ON CONFLICT (k) DO NOTHING",
		"INSERT INTO fixture.strict VALUES (2, 2, ''), (3, 1, repeat('x', 5000)) ON CONFLICT (k) DO UPDATE SET c2 = excluded.c2",
	},
	"caught": {"DO $c$BEGIN {violation}; EXCEPTION WHEN integrity_constraint_violation THEN END$c$"},
	"type": {
		"int", "text", "bigint", "numeric", "numeric(12, 2)", "float8", "varchar(40)", "boolean", "bytea", "date", "timestamp", "timestamptz",
		"interval", "json", "jsonb", "int[]", "point", "int4range", "uuid", `text COLLATE "POSIX"`, "{enum}", "{domain}", "{composite}",
	},
	"shape": {
		"k int PRIMARY KEY, c1 int, c2 text",
		"k int PRIMARY KEY, c1 int DEFAULT 1 CHECK (c1 > 0), c2 text, {newcol} {type}",
		"k int, c1 int, c2 text, {newcol} {type}",
		"k int NOT NULL UNIQUE, c1 int, c2 text, v1 timestamptz DEFAULT clock_timestamp()",
		"v1 serial PRIMARY KEY, k int, c1 int, c2 text, {newcol} timestamp",
		"v1 bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, k int UNIQUE, c1 int, c2 text",
		"v1 int GENERATED ALWAYS AS IDENTITY, k int, c1 int, c2 text",
		"k int PRIMARY KEY DEFERRABLE, c1 int, c2 text",
		"k int, c1 int DEFAULT 1, c2 text, g1 int GENERATED ALWAYS AS (c1 * 2) STORED, PRIMARY KEY (c1, k)",
	},
	"keywords":    {"set default", "using now()", "restart", "setval(1)", "on pg_temp.x", "replica identity full", "like", "-- temp", "/* role"},
	"varying":     {"random()", "gen_random_uuid()", "clock_timestamp()", "CURRENT_TIMESTAMP", "pg_backend_pid()", "fixture.chance(1)", "(OPERATOR(fixture.@!) 1)"},
	"settenant":   {"SET LOCAL app.tenant = {n}", "SELECT set_config('app.tenant', '{n}', true)"},
	"tenant":      {"current_setting('app.tenant')::int", "current_setting('app.tenant', true)::int", "fixture.tenant()", "fixture.setting('tenant')"},
	"unpinned":    {"fixture.computed", "fixture.indexed", "fixture.parted"},
	"registry":    {"CREATE TABLE IF NOT EXISTS fixture.registry (k int, c1 regclass{registrykey})"},
	"registrykey": {"", ", PRIMARY KEY (k)", ", PRIMARY KEY (c1)"},
	"ids":         idTables,
	"increment":   {"1", "3", "16", "50", "50"},
	"newids":      {"INSERT INTO {ids} SELECT FROM generate_series(1, {n})"},
	"importids":   {"INSERT INTO {ids} SELECT g + (SELECT coalesce(max(v1), 0) FROM {ids}) FROM generate_series(1, {n}0) g"},
	"halves": {
		"CREATE TABLE t{id6} PARTITION OF {newtable} FOR VALUES WITH (MODULUS 2, REMAINDER 0) ;; " +
			"CREATE TABLE t{id7} PARTITION OF {newtable} FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
	},
	"anysetting": {
		"search_path = {schema}, public", "search_path = {schema}, public", "TimeZone = 'Asia/Kathmandu'", "DateStyle = 'SQL, DMY'",
		"IntervalStyle = sql_standard", "extra_float_digits = -3", "bytea_output = escape", "app.tenant = {n}",
		"check_function_bodies = off", "default_toast_compression = pglz", "array_nulls = off", "client_min_messages = error",
	},
}
