package executor

import (
	"strconv"
	"strings"

	"mtm/logrep/internal/postgres"
)

const (
	int8OID      = 20
	xmlOID       = 142
	textArrayOID = 1009
	equalOp      = " OPERATOR(pg_catalog.=) "
	concatOp     = " OPERATOR(pg_catalog.||) "
)

// setBuilder builds a statement that changes many rows at once. The statement calls the table t, and reads its input from a subquery v. Its
// parameters are one array for each column of v, followed by the number of rows.
type setBuilder struct {
	rel    *applyRel
	target string // target is the table's name, or that of the view through which a role without privileges writes it.

	source []string // source is the select list of the subquery that feeds the multi-row statement: one unnest of an array parameter for each column.
	types  []uint32 // types has the OIDs of the parameters' types.
	casts  []string // casts has a "::type" suffix for each of the statement's parameters, for when their values are written into the SQL as literals.
}

// param adds a parameter to the statement, and returns its placeholder. The type is passed by OID where possible, because concurrent DDL may give its
// name to another type before PostgreSQL parses the statement.
func (b *setBuilder) param(oid uint32, name string) string {
	b.types, b.casts = append(b.types, oid), append(b.casts, "::"+name)
	return "$" + strconv.Itoa(len(b.types))
}

// array adds a column to the subquery v that unnests a new array parameter, and returns the column's name. The inner SELECT hides the array's length
// from the planner, which then keeps one plan for any number of rows.
func (b *setBuilder) array(oid uint32, element string) string {
	name := "c" + strconv.Itoa(len(b.source)+1)
	b.source = append(b.source, "pg_catalog.unnest((SELECT "+b.param(oid, element+"[]")+")) AS "+name)
	return "v." + name
}

// value adds an array parameter that carries every row's value of the table's column i, and returns the SQL expression for one row's value.
func (b *setBuilder) value(i int) string {
	typ := b.rel.facts.Types[b.rel.Columns[i].Name]
	if typ.Array == 0 {
		return b.array(textArrayOID, "pg_catalog.text") + "::" + typ.Name
	}
	return b.array(typ.Array, typ.Name)
}

// rows returns the subquery that turns the array parameters into rows, and the parameter that holds the number of rows. The LIMIT removes no row. It
// makes the planner estimate a single row, and so prefer index lookups even if the table seems tiny.
func (b *setBuilder) rows() (query, count string) {
	count = b.param(int8OID, "pg_catalog.int8")
	return "(SELECT " + strings.Join(b.source, ", ") + " LIMIT (SELECT " + count + "))", count
}

func (b *setBuilder) insert() string {
	columns, values := make([]string, len(b.rel.Columns)), make([]string, len(b.rel.Columns))
	for i, c := range b.rel.Columns {
		columns[i], values[i] = postgres.QuoteIdent(c.Name), b.withGenerated(b.value(i))
	}
	rows, _ := b.rows()
	return "INSERT INTO " + b.target + " (" + strings.Join(columns, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " +
		strings.Join(values, ", ") + " FROM " + rows + " v"
}

// change returns the multi-row UPDATE or DELETE for changes shaped like c. If checked is set, the statement fails unless it affects
// one row for each change.
func (b *setBuilder) change(c *rowChange, checked bool) string {
	var set, where []string
	values := map[int]string{}
	for i, s := range c.set {
		if s == 's' {
			values[i] = b.value(i)
			set = append(set, postgres.QuoteIdent(b.rel.Columns[i].Name)+" = "+b.withGenerated(values[i]))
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
		// IS TRUE keeps the planner from using this comparison of whole rows for a hash or merge join. Such a join could scan the table and change
		// the rows out of order, instead of looking each up by key.
		where = append(where, "("+b.rel.contentKeySQL()+equalOp+content+") IS TRUE")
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

// join returns the condition that matches the table's rows to the subquery v by column i.
//
// For the index's leading column, the condition is "= ANY (ARRAY[value])". An index can answer that, but a hash or merge join cannot use it. So the
// plan is a nested loop over v with an index lookup for each row. The table is never scanned, and rows change in the order of the arrays, which
// matters when a unique value moves from one row to another.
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
