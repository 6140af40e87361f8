package executor

import (
	"strconv"
	"strings"

	"mtm/logrep/internal/postgres"
)

const (
	int8OID      = 20
	textArrayOID = 1009
	equalOp      = " OPERATOR(pg_catalog.=) "
	concatOp     = " OPERATOR(pg_catalog.||) "
)

// setBuilder writes the statement of a set. Its parameters are one array for each column of the row source v, then the number
// of rows. The table is t.
type setBuilder struct {
	rel    *applyRel
	target string // the table, or the view by which its owner writes it

	source []string // the select list of v
	types  []uint32 // of the parameters
	casts  []string // the same by name
}

// param adds a parameter. Its type goes by OID where it can: a name may be another type's by the time that it is looked up.
func (b *setBuilder) param(oid uint32, name string) string {
	b.types, b.casts = append(b.types, oid), append(b.casts, "::"+name)
	return "$" + strconv.Itoa(len(b.types))
}

// array adds a column to v. The subquery hides the array's length from the planner, which then keeps one plan for all sets.
func (b *setBuilder) array(oid uint32, element string) string {
	name := "c" + strconv.Itoa(len(b.source)+1)
	b.source = append(b.source, "pg_catalog.unnest((SELECT "+b.param(oid, element+"[]")+")) AS "+name)
	return "v." + name
}

// value adds a column to v for the values of the table's column i.
func (b *setBuilder) value(i int) string {
	typ := b.rel.facts.Types[b.rel.Columns[i].Name]
	if typ.Array == 0 {
		return b.array(textArrayOID, "pg_catalog.text") + "::" + typ.Name
	}
	return b.array(typ.Array, typ.Name)
}

// rows ends v, and returns its query and the parameter with the number of rows. The limit cuts nothing off: the planner takes it
// for a single row, and so prefers index lookups even if it believes that the table is tiny.
func (b *setBuilder) rows() (query, count string) {
	count = b.param(int8OID, "pg_catalog.int8")
	return "(SELECT " + strings.Join(b.source, ", ") + " LIMIT (SELECT " + count + "))", count
}

func (b *setBuilder) insert() string {
	columns, values := make([]string, len(b.rel.Columns)), make([]string, len(b.rel.Columns))
	for i, c := range b.rel.Columns {
		columns[i], values[i] = postgres.QuoteIdent(c.Name), b.give(b.value(i))
	}
	rows, _ := b.rows()
	return "INSERT INTO " + b.target + " (" + strings.Join(columns, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " +
		strings.Join(values, ", ") + " FROM " + rows + " v"
}

// change is the statement for changes like c. checked makes it fail unless it hits a row for each.
func (b *setBuilder) change(c *rowChange, checked bool) string {
	var set, where []string
	values := map[int]string{}
	for i, s := range c.set {
		if s == 's' {
			values[i] = b.value(i)
			set = append(set, postgres.QuoteIdent(b.rel.Columns[i].Name)+" = "+b.give(values[i]))
		}
	}
	for _, i := range c.findColumns() {
		where = append(where, b.join(i))
	}
	content := ""
	if c.byContent {
		content = b.array(textArrayOID, "pg_catalog.text")
	}
	rows, count := b.rows()
	switch {
	case b.rel.finder.scans:
		rows, where = b.rel.matchByContent(b.target, rows, content), []string{"t.ctid" + equalOp + "v.place"}
	case c.byContent:
		where = append(where, "("+b.rel.contentKeySQL()+equalOp+content+") IS TRUE") // nothing to hash or sort by
	}
	if c.locksParents {
		where = append(where, b.rel.parentLocks(values)...)
	}
	sql := "DELETE FROM ONLY " + b.target + " t USING "
	if len(set) > 0 {
		sql = "UPDATE ONLY " + b.target + " t SET " + strings.Join(set, ", ") + " FROM "
	}
	sql += rows + " v WHERE " + strings.Join(where, " AND ")
	if checked {
		return "WITH " + checkCount(sql, count)
	}
	return sql
}

// join is the condition that finds rows by column i.
//
// For the column that leads the index it is "= ANY (ARRAY[value])". An index can answer that, but it is no basis for a hash or
// merge join. So the plan is a loop over v with an index lookup for each row: the table is never scanned, and rows change in the
// order of the arrays, which unique values that pass from row to row depend on.
func (b *setBuilder) join(i int) string {
	c := b.rel.Columns[i]
	column, op, value := "t."+postgres.QuoteIdent(c.Name), equalOp, b.value(i)
	how := b.rel.equal[c.Name]
	if !sameAsText[c.Type] {
		column, op, value = column+"::"+how.Type, " "+how.Operator+" ", value+"::"+how.Type
	}
	column += how.Collate
	if i == b.rel.finder.key[0] {
		return column + op + "ANY (ARRAY[" + value + "])"
	}
	return column + op + value
}
