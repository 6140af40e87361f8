package executor

import (
	"maps"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"mtm/logrep/internal/postgres"
	"mtm/logrep/internal/textform"
	"mtm/logrep/nodestate"
)

// operandSQL is a query fragment, to be followed by the OID of an operand type of operator o. It selects the type's name if the operand needs a cast
// so that no other operator of the same name matches better. Operators in pg_catalog need no cast, since only superusers can write there.
const operandSQL = `pg_catalog.format_type(y.oid, -1) FROM pg_catalog.pg_type y
  WHERE y.typtype <> 'p' AND o.oprnamespace <> 'pg_catalog'::pg_catalog.regnamespace AND y.oid = `

// equalSQL selects a nodestate.IndexEquality for each column of table r that is in a B-tree or hash index, preferring the replica identity's index. It
// includes a unique index's collation, which may distinguish values that the column's own collation treats as equal.
const equalSQL = `(SELECT pg_catalog.json_object_agg(attname, how) FROM (
    SELECT DISTINCT ON (a.attname) a.attname, pg_catalog.json_build_object(
      'unique', x.indisunique, 'operator', pg_catalog.format('OPERATOR(%I.%s)', n.nspname, o.oprname),
      'type', COALESCE((SELECT ` + operandSQL + `o.oprleft), pg_catalog.format_type((WITH RECURSIVE base (oid) AS (SELECT a.atttypid UNION ALL
          SELECT t.typbasetype FROM base b, LATERAL (SELECT * FROM pg_catalog.pg_type WHERE oid = b.oid OFFSET 0) t WHERE t.typtype = 'd')
        SELECT b.oid FROM base b JOIN pg_catalog.pg_type t ON t.oid = b.oid WHERE t.typtype <> 'd'), -1)),
      'collate', (SELECT ' COLLATE ' || l.oid::pg_catalog.regcollation FROM pg_catalog.pg_collation l
        WHERE l.oid = k.coll AND l.oid <> a.attcollation AND l.collisdeterministic AND x.indisunique)) AS how
    FROM pg_catalog.pg_index x
    CROSS JOIN ROWS FROM (pg_catalog.unnest(x.indkey::pg_catalog.int2[]), pg_catalog.unnest(x.indclass::pg_catalog.oid[]),
      pg_catalog.unnest(x.indcollation::pg_catalog.oid[])) k (attnum, class, coll)
    JOIN pg_catalog.pg_attribute a ON a.attrelid = x.indrelid AND a.attnum = k.attnum
    JOIN pg_catalog.pg_opclass c ON c.oid = k.class JOIN pg_catalog.pg_am m ON m.oid = c.opcmethod
    JOIN pg_catalog.pg_amop p ON p.amopfamily = c.opcfamily AND p.amoplefttype = c.opcintype AND p.amoprighttype = c.opcintype
      AND p.amopstrategy = CASE m.amname WHEN 'btree' THEN 3 WHEN 'hash' THEN 1 END
    JOIN pg_catalog.pg_operator o ON o.oid = p.amopopr JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace
    WHERE x.indrelid = r.oid AND x.indisvalid
    ORDER BY a.attname, x.indisreplident DESC, x.indisprimary DESC, x.indisunique DESC, x.indexrelid) e)`

// reshapedSQL selects nodestate.TableFacts.Reshaped. The text of a tsquery does not show how a & b & c is nested, and "=" compares that.
var reshapedSQL = textform.PathsSQL(`typ IN ('tsquery'::regtype, 'xml'::regtype)`)

// compareBy sets the equality operators for rel's columns, and discards rel's cached statements if they have changed.
func (rel *applyRel) compareBy(facts *nodestate.TableFacts) {
	if !maps.Equal(rel.equal, facts.Equal) {
		rel.equal, rel.stmts = facts.Equal, map[string]*applyStmt{}
	}
	for _, c := range rel.Columns {
		if _, indexed := rel.equal[c.Name]; indexed && c.Key && facts.Reshaped[c.Name] != nil {
			rel.quirk |= quirkTextKey
		}
	}
}

// indexed reports whether column i may be compared with an equality operator, so that an index can help to find a value with the same text.
func (rel *applyRel) indexed(i int) bool {
	_, known := rel.equal[rel.Columns[i].Name]
	return sameAsText[rel.Columns[i].Type] || known && rel.quirk&quirkTextKey == 0
}

// cannotCompare reports whether err may come from comparing rel's key with an operator. The key must then be compared as text instead.
func (rel *applyRel) cannotCompare(err *pgconn.PgError) bool {
	if !rel.keyIndexed() && keyTypeTrouble[err.Code] {
		return true
	}
	switch err.Code {
	case "42725": // ambiguous_function
		return true
	case "42883": // undefined_function: an array element or a composite's field has no equality operator
		return strings.HasPrefix(err.Message, "could not identify")
	case "42501": // insufficient_privilege: the table's owner may not use the schema
		return strings.HasPrefix(err.Message, "permission denied for schema")
	}
	return false
}

// keyIndexed reports whether an index supplies the equality operator for every column of rel's key.
func (rel *applyRel) keyIndexed() bool {
	for _, c := range rel.Columns {
		if _, known := rel.equal[c.Name]; c.Key && !known {
			return false
		}
	}
	return true
}

// equals returns the SQL condition that column i equals parameter $n.
func (rel *applyRel) equals(i, n int) string {
	col, param := postgres.QuoteIdent(rel.Columns[i].Name), "$"+strconv.Itoa(n)
	how, known := rel.equal[rel.Columns[i].Name]
	if !known || sameAsText[rel.Columns[i].Type] {
		return col + how.Collate + equalOp + param
	}
	return col + "::" + how.Type + how.Collate + " " + how.Operator + " " + param + "::" + how.Type
}
