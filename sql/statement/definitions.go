package statement

import (
	"slices"
	"strconv"
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"
)

// A node's catalog has its own start, increment and bounds for a stepped sequence. This file has the masks, which show the user's
// definition in each catalog and view that has those four.

// mask describes a catalog or view that shows the definitions of sequences. The relation itself has the alias v.
type mask struct {
	columns                            string // all, in their order, which is the same in all supported versions
	start, increment, minimum, maximum string // those that are masked
	cast                               string // from bigint to their type
	definition                         string // the sequence's row of mtm.sequences; NULL unless it is stepped
	join                               string // what definition needs in FROM
}

const asCharacterData = "::pg_catalog.text::information_schema.character_data"

var (
	sequenceMask = mask{
		columns: "seqrelid seqtypid seqstart seqincrement seqmax seqmin seqcache seqcycle",
		start:   "seqstart", increment: "seqincrement", minimum: "seqmin", maximum: "seqmax",
		definition: "m", join: " LEFT JOIN mtm.sequences m ON m.seqid OPERATOR(pg_catalog.=) v.seqrelid AND m.stepped",
	}
	sequencesMask = mask{
		columns: "schemaname sequencename sequenceowner data_type start_value min_value max_value increment_by cycle cache_size last_value",
		start:   "start_value", increment: "increment_by", minimum: "min_value", maximum: "max_value",
		definition: "m", join: joinByName("schemaname", "sequencename"),
	}
	// informationMasks are those for views of information_schema.
	informationMasks = map[string]mask{
		"sequences": {
			columns: "sequence_catalog sequence_schema sequence_name data_type numeric_precision numeric_precision_radix numeric_scale " +
				"start_value minimum_value maximum_value increment cycle_option",
			start: "start_value", increment: "increment", minimum: "minimum_value", maximum: "maximum_value", cast: asCharacterData,
			definition: "m", join: joinByName("sequence_schema", "sequence_name"),
		},
		"columns": {
			columns: "table_catalog table_schema table_name column_name ordinal_position column_default is_nullable data_type " +
				"character_maximum_length character_octet_length numeric_precision numeric_precision_radix numeric_scale datetime_precision " +
				"interval_type interval_precision character_set_catalog character_set_schema character_set_name " +
				"collation_catalog collation_schema collation_name domain_catalog domain_schema domain_name udt_catalog udt_schema udt_name " +
				"scope_catalog scope_schema scope_name maximum_cardinality dtd_identifier is_self_referencing is_identity identity_generation " +
				"identity_start identity_increment identity_maximum identity_minimum identity_cycle is_generated generation_expression is_updatable",
			start: "identity_start", increment: "identity_increment", minimum: "identity_minimum", maximum: "identity_maximum", cast: asCharacterData,
			// Unlike a join, a call costs nothing in the many queries that do not read these columns.
			definition: "(CASE WHEN v.identity_start IS NOT NULL THEN mtm.identity_sequence(v.table_schema, v.table_name, v.ordinal_position) END)",
		},
	}
)

// joinByName is mask.join for a view that names a sequence in these two columns.
func joinByName(schema, name string) string {
	return " LEFT JOIN (SELECT n.nspname, c.relname, q.* FROM mtm.sequences q JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) q.seqid " +
		"JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace WHERE q.stepped) m " +
		"ON m.nspname OPERATOR(pg_catalog.=) v." + schema + "::pg_catalog.name AND m.relname OPERATOR(pg_catalog.=) v." + name + "::pg_catalog.name"
}

// over returns the masked select list and the FROM clause of a query that reads relation.
func (m mask) over(relation string) string {
	fields := map[string]string{m.start: "user_start", m.increment: "user_increment", m.minimum: "user_min", m.maximum: "user_max"}
	var list []string
	for column := range strings.FieldsSeq(m.columns) {
		item := "v." + column
		if field := fields[column]; field != "" {
			item = "COALESCE(" + m.definition + "." + field + m.cast + ", " + item + ") AS " + column
		}
		list = append(list, item)
	}
	return strings.Join(list, ", ") + maskedFrom(relation) + m.join
}

func maskedFrom(relation string) string { return " FROM " + relation + " v" }

// namesMasked reports whether a query names one of the columns that m masks.
func (w words) namesMasked(m mask) bool {
	return slices.ContainsFunc([]string{m.start, m.increment, m.minimum, m.maximum}, w.mentions)
}

// AssumesView returns the name without a schema that p takes for a view of information_schema; else it is empty.
func (p Patch) AssumesView() string {
	for name := range informationMasks {
		if strings.Contains(p.Text, maskedFrom(name)) {
			return name
		}
	}
	return ""
}

const parametersFunction = "pg_sequence_parameters"

// maskParameters has calls of pg_sequence_parameters() run as the function of that name in schema mtm.
func (w words) maskParameters() (patches []Patch) {
	for i, tok := range w.Tokens {
		switch {
		case tok.Code != t.Token_IDENT || w.At(i+1) != '(' || w.nameAt(i) != parametersFunction || !w.callsAt(i):
		case w.At(i-1) != '.':
			patches = append(patches, Patch{At: tok.Start, Len: tok.End - tok.Start, Text: " mtm." + parametersFunction})
		case w.nameAt(i-2) == "pg_catalog":
			schema := w.Tokens[i-2]
			patches = append(patches, Patch{At: schema.Start, Len: schema.End - schema.Start, Text: " mtm"})
		}
	}
	return patches
}

// regroup keeps a GROUP BY valid that rests on the primary key of the pg_sequence at token i, which its mask lacks. It adds the other
// columns to that clause. They depend on the key, so the groups stay the same.
func (w words) regroup(i int, system []string) []Patch {
	alias := w.aliasAt(i + 1)
	if alias == "" {
		alias = "pg_sequence"
	}
	query := w.selectAround(i)
	group := query.nextOuter(0, t.Token_GROUP_P)
	for group < len(query.Tokens) && query.At(group+1) != t.Token_BY { // WITHIN GROUP
		group = query.nextOuter(group+1, t.Token_GROUP_P)
	}
	if group == len(query.Tokens) {
		return nil
	}
	first := query.Skip(group+2, t.Token_ALL, t.Token_DISTINCT)
	end := query.nextOuter(first, t.Token_HAVING, t.Token_WINDOW, t.Token_ORDER, t.Token_LIMIT, t.Token_OFFSET, t.Token_FETCH,
		t.Token_ON, t.Token_RETURNING)
	for _, item := range query.Part(first, end).Items() {
		if !query.selected(words{item}).beginsWithKey(alias) {
			continue
		}
		columns := slices.Concat(system, strings.Fields(sequenceMask.columns), []string{"*"})
		return []Patch{{At: query.Tokens[end-1].End, Text: ", " + alias + "." + strings.Join(columns, ", "+alias+".") + " "}}
	}
	return nil
}

// selectAround is the simple SELECT whose FROM clause has token i, without the keyword. It is empty if there is none.
func (w words) selectAround(i int) words {
	first := i
	for depth := 0; first >= 0 && (depth > 0 || w.At(first) != t.Token_SELECT); first-- {
		depth = max(0, depth-w.Tokens[first].Nesting())
	}
	end := w.nextOuter(first+1, ')', t.Token_UNION, t.Token_INTERSECT, t.Token_EXCEPT)
	if first < 0 || end <= i {
		return words{}
	}
	return words{w.Part(first+1, end)}
}

// selected is the item of the select list that an item of GROUP BY means by its number or alias; else it is that item itself.
func (w words) selected(item words) words {
	if len(item.Tokens) != 1 {
		return item
	}
	for n, output := range w.Part(w.Skip(0, t.Token_ALL, t.Token_DISTINCT), w.nextOuter(0, t.Token_FROM)).Items() {
		name := words{output}.nameAt(len(output.Tokens) - 1)
		if item.Word(0) == strconv.Itoa(n+1) || name != "" && name != "seqrelid" && name == item.nameAt(0) {
			return words{output}
		}
	}
	return item
}

// beginsWithKey reports whether w is the column seqrelid of the table with that alias, as written, and at most an alias of its own.
func (w words) beginsWithKey(alias string) bool {
	i := 0
	if w.nameAt(0) == "pg_catalog" && w.At(1) == '.' {
		i += 2
	}
	if w.At(i+1) == '.' && catalogName(w.Word(i)) == catalogName(alias) {
		i += 2
	}
	return w.nameAt(i) == "seqrelid" && (i+1 == len(w.Tokens) || w.At(i+1) == t.Token_AS || i+2 == len(w.Tokens) && w.Tokens[i+1].Alias)
}
