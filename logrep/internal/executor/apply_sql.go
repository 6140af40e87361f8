package executor

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mtm/internal/compare/copytext"
	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
	"mtm/logrep/nodestate"
	"mtm/logrep/pgoutput"
)

// applyRel is a table as a payload describes it, with the statements that one connection has for it. Tables and columns
// are found by name. Parameters are text, their types inferred by PostgreSQL from the local columns.
type applyRel struct {
	pgoutput.Relation                   // but for generated columns
	sent              []pgoutput.Column // with them; nil: there are none
	name              string            // quoted
	plain             string            // schema.name, for messages
	stmts             map[string]*applyStmt
	quirk             quirk

	state *nodestate.State // that facts are of
	facts *nodestate.TableFacts
	fks   []relFK
	as    actor

	derives bool // its statements run under a writer's settings
	derived derivation
	waiting *waitingRow                     // the change that is being applied; set by takeRow
	aliases map[string][]nodestate.TypePath // see dangling.go

	finder rowFinder

	equal    map[string]nodestate.IndexEquality // by column
	identity []string                           // columns that are GENERATED ALWAYS AS IDENTITY
}

// applyStmt is a statement that may have been prepared on the connection.
type applyStmt struct {
	name, sql string
	types     []uint32 // of its first parameters; 0: PostgreSQL infers it
	casts     []string // that name those types, for literals; empty where types has 0
	formats   []int16  // of its parameters; nil: all are text
	parsed    bool
	old       bool // in an earlier transaction
	lasting   bool // see lasting.go
}

// quirk is what a table has shown to need.
type quirk uint8

const (
	// quirkTextKey: the parameter type that PostgreSQL infers for a key column is not the column's, or the column's "=" may not find its text.
	quirkTextKey quirk = 1 << iota
	// quirkPath: a function that an index or a trigger calls names things without a schema.
	quirkPath
	// quirkUnchecked: a CHECK constraint has refused a row that the origin accepted.
	quirkUnchecked
)

// How a column is found in WHERE. The letters are part of a statement's key in applyRel.stmts.
const (
	whereNot     = '-' // not at all
	whereEqual   = '='
	whereText    = 't' // by its text form, as the origin wrote it: also for types that have no equality
	whereBoth    = 'b' // an index may help, the text form decides
	whereNull    = 'n'
	wherePattern = '~' // see danglingPattern
)

func newApplyRel(m pgoutput.Relation, q quirk) *applyRel {
	if m.Schema == "" {
		m.Schema = "pg_catalog"
	}
	return &applyRel{Relation: m, name: postgres.QuoteIdent(m.Schema, m.Name), plain: m.Schema + "." + m.Name, stmts: map[string]*applyStmt{}, quirk: q}
}

// rowChange is an UPDATE or DELETE made ready: what its statement looks like, and its parameters.
type rowChange struct {
	rel    *applyRel
	set    []byte // per column: 's' set, '-' left alone; empty for a DELETE
	where  []byte // per column: one of where…
	params [][]byte
	values int      // how many of params are new values; the others find the row
	find   [][]byte // see findIn

	given string // see applyTxn.given
	twin  string // chooses among rows that differ only in generated values: see preferTwin
	sole  bool   // it must not choose among rows: see linksAliases

	byContent    bool // the payload has the whole old row
	locksParents bool // see canLockParents
	renumbered   bool // an identity column may have changed whose old value the payload does not have
	inPlace      bool // see allowIdentity
}

// errNoIdentity is a change that cannot be traced to a row.
func errNoIdentity(rel *applyRel) error {
	return &mtm.Error{Code: "55000", Msg: fmt.Sprintf("table %s has no replica identity", rel.name)}
}

// update makes u ready. Columns of an unchanged key are not set: they may be GENERATED ALWAYS.
func (c *rowChange) update(u *pgoutput.Update) error {
	rel := c.rel
	if len(u.New) != len(rel.Columns) || u.OldKind != 0 && len(u.Old) != len(rel.Columns) {
		return fmt.Errorf("update of %s: %w", rel.name, pgoutput.ErrMalformed)
	}
	var assumed []int
	c.set, c.params = make([]byte, 0, len(u.New)), make([][]byte, 0, len(u.New))
	for i, v := range u.New {
		identity := rel.isIdentity(i)
		hasOld := u.OldKind == 'O' || u.OldKind == 'K' && rel.Columns[i].Key && identity
		switch {
		case v.Kind == pgoutput.Unchanged,
			u.OldKind == 0 && rel.Columns[i].Key,
			hasOld && v.Kind == u.Old[i].Kind && bytes.Equal(v.Data, u.Old[i].Data) && !rel.waiting.changesUnprinted(rel.Columns[i].Name):
			c.set = append(c.set, '-')
		case identity && !hasOld && !c.renumbered:
			c.set, assumed = append(c.set, '-'), append(assumed, i)
		default:
			c.set = append(c.set, 's')
			c.params = append(c.params, rel.stored(i, v.Data))
		}
	}
	c.values = len(c.params)
	if u.OldKind == 0 {
		return c.identify('K', u.New, assumed...)
	}
	for _, i := range assumed {
		if !rel.Columns[i].Key {
			u.Old[i] = u.New[i]
		}
	}
	return c.identify(u.OldKind, u.Old, assumed...)
}

// identify says how the row is found: by its key ('K'), or by all that it was ('O'). The columns also count as part of the key.
func (c *rowChange) identify(kind byte, old pgoutput.Tuple, also ...int) error {
	if len(old) != len(c.rel.Columns) {
		return fmt.Errorf("change of %s: %w", c.rel.name, pgoutput.ErrMalformed)
	}
	c.byContent, c.where = kind == 'O', make([]byte, 0, len(old))
	found := kind == 'O' && len(old) == 0 // rows without columns are all alike
	for i, v := range old {
		how, pattern := byte(whereNot), c.rel.danglingPattern(i, v.Data)
		switch {
		case kind == 'K' && !c.rel.Columns[i].Key && !slices.Contains(also, i):
		case v.Kind == pgoutput.Null:
			how = whereNull
		case v.Kind != pgoutput.Text:
			return fmt.Errorf("change of %s: %w", c.rel.name, pgoutput.ErrMalformed)
		case kind == 'K' && c.rel.quirk&quirkTextKey == 0:
			how = whereEqual
		case kind == 'O' && pattern != nil:
			how, v.Data, c.sole = wherePattern, pattern, c.rel.linksAliases()
		case kind == 'O' && c.rel.indexed(i):
			how = whereBoth
		default:
			how = whereText
		}
		found = found || how != whereNot
		c.where = append(c.where, how)
		if how != whereNot && how != whereNull {
			c.params = append(c.params, v.Data)
		}
		if how == whereBoth { // as the column's type, and as text: one parameter has one type
			c.params = append(c.params, v.Data)
		}
	}
	if !found {
		return errNoIdentity(c.rel)
	}
	return nil
}

// sameAsText lists built-in types (their OIDs are the same everywhere) for which equal text means equal by "=", so
// that an index may narrow the search for a row of a table without a key.
var sameAsText = map[uint32]bool{
	16: true, 17: true, 20: true, 21: true, 23: true, 25: true, 26: true, 700: true, 701: true, 1043: true, 1042: true,
	1082: true, 1083: true, 1114: true, 1184: true, 1700: true, 2950: true,
}

// stmt finds or makes the statement for c. checked makes the statement itself fail unless it hits exactly one row.
func (c *rowChange) stmt(checked bool) *applyStmt {
	key := c.shape(checked)
	if st := c.rel.stmts[string(key)]; st != nil {
		return st
	}
	with, sql := c.sql()
	switch {
	case checked && with != "":
		sql = "WITH " + with + ", " + check(sql)
	case checked:
		sql = "WITH " + check(sql)
	case with != "":
		sql = "WITH " + with + " " + sql
	}
	st := &applyStmt{sql: sql}
	for i, s := range c.set {
		if s == 's' && c.locksParents { // WHERE, which is analyzed first, does not tell the types of a foreign key's values
			oid, cast := uint32(0), ""
			if c.rel.refers(i) {
				typ := c.rel.facts.Types[c.rel.Columns[i].Name]
				oid, cast = typ.OID, "::"+typ.Name
			}
			st.types, st.casts = append(st.types, oid), append(st.casts, cast)
		}
	}
	c.rel.stmts[string(key)] = st
	return st
}

// shape is the same for changes that have the same statement.
func (c *rowChange) shape(checked bool) []byte {
	key := make([]byte, 0, 2+len(c.set)+len(c.where))
	key = append(key, kindOf(c, checked))
	key = append(append(key, c.set...), c.where...)
	if c.locksParents {
		key = append(key, 'p')
	}
	if c.inPlace {
		key = append(key, 'i')
	}
	return append(key, c.twin...)
}

// check makes a statement fail unless it hits exactly one row. A scalar subquery refuses a second row by itself, and starts
// faster than an aggregate. concat is not immutable, so the planner does not run the cast.
func check(sql string) string {
	return "u AS (" + sql + " RETURNING 1) SELECT COALESCE((SELECT * FROM u), pg_catalog.concat('" + wrongCount + "0')::pg_catalog.int4)"
}

// checkCount makes a statement fail unless it hits as many rows as the expression says.
func checkCount(sql, rows string) string {
	return "u AS (" + sql + " RETURNING 1) SELECT CASE WHEN pg_catalog.count(*)" + equalOp + rows + " THEN 1 ELSE " + failWith(wrongCount) + " END FROM u"
}

// failWith is an expression in an aggregate query that fails with message and the number of rows.
func failWith(message string) string {
	return "pg_catalog.concat('" + message + "', pg_catalog.count(*))::pg_catalog.int4"
}

// wrongCount is in the error of a checked statement that did not hit one row.
const wrongCount = "mtm: rows hit: "

func kindOf(c *rowChange, checked bool) byte {
	switch {
	case len(c.set) > 0 && checked:
		return 'u'
	case len(c.set) > 0:
		return 'U'
	case checked:
		return 'd'
	}
	return 'D'
}

// sql is the statement, and the common table expression that it needs, if any.
func (c *rowChange) sql() (with, sql string) {
	n := 0
	var set []string
	values := map[int]string{}
	for i, s := range c.set {
		if s == 's' {
			n++
			values[i] = c.rel.param(i, n)
			set = append(set, postgres.QuoteIdent(c.rel.Columns[i].Name)+" = "+values[i])
		}
	}
	where := c.whereSQL(n)
	switch {
	case len(c.set) == 0:
		return "", "DELETE FROM ONLY " + c.rel.name + " WHERE " + where
	case len(set) == 0 && c.touch() != "": // nothing to change, but the row must be there, and stay
		return "", "UPDATE ONLY " + c.rel.name + " SET " + c.touch() + " WHERE " + where
	case len(set) == 0 || c.setsIdentity() && !c.inPlace:
		return c.reinsertSQL(where)
	case c.locksParents:
		return "", "UPDATE ONLY " + c.rel.name + " t SET " + strings.Join(set, ", ") + " WHERE " + where + " AND " +
			strings.Join(c.rel.parentLocks(values), " AND ")
	}
	return "", "UPDATE ONLY " + c.rel.name + " SET " + strings.Join(set, ", ") + " WHERE " + where
}

// touch sets a column to itself; empty: UPDATE may set none. It prefers one without a unique index: in a table with a BEFORE UPDATE trigger, to
// list a unique column locks the row against foreign keys.
func (c *rowChange) touch() (set string) {
	for i, col := range c.rel.Columns {
		if unique := c.rel.equal[col.Name].Unique; !c.rel.isIdentity(i) && (set == "" || !unique) {
			if set = postgres.QuoteIdent(col.Name) + " = " + postgres.QuoteIdent(col.Name); !unique {
				break
			}
		}
	}
	if f := c.rel.facts; set == "" && f != nil && len(f.Generated) > 0 { // a view has no facts
		return postgres.QuoteIdent(f.Generated[0]) + " = DEFAULT"
	}
	return set
}

// reinsertSQL is an UPDATE as a DELETE and an INSERT, which may set every column.
func (c *rowChange) reinsertSQL(where string) (with, sql string) {
	var cols, values, kept []string
	n := 0
	for i, s := range c.set {
		col := postgres.QuoteIdent(c.rel.Columns[i].Name)
		cols = append(cols, col)
		if s == 's' {
			n++
			values = append(values, c.rel.param(i, n))
		} else {
			values = append(values, "d."+col)
		}
		kept = append(kept, col)
	}
	with = fmt.Sprintf("d AS (DELETE FROM ONLY %s WHERE %s RETURNING %s)", c.rel.name, where, strings.Join(kept, ", "))
	return with, fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM d",
		c.rel.name, strings.Join(cols, ", "), strings.Join(values, ", "))
}

// whereSQL finds the row; parameters start after n. Without a key there may be several like it: one is taken.
func (c *rowChange) whereSQL(n int) string {
	where, byContent := c.conditions(n)
	if !byContent || c.sole {
		return where
	}
	// The statement takes the stronger lock by itself if it deletes the row or changes a key, as it did at the origin.
	first := func(also string) string {
		return "(SELECT ctid FROM ONLY " + c.rel.name + " WHERE " + where + also + " LIMIT 1 FOR NO KEY UPDATE)"
	}
	if c.twin != "" {
		return "ctid" + equalOp + "COALESCE(" + first(c.twin) + ", " + first("") + ")"
	}
	return "ctid" + equalOp + first("")
}

// conditions is what the row must fulfil. byContent: several rows may.
func (c *rowChange) conditions(n int) (where string, byContent bool) {
	var terms []string
	byContent = len(c.where) == 0
	for i, how := range c.where {
		col := postgres.QuoteIdent(c.rel.Columns[i].Name)
		if how != whereNot && how != whereNull {
			n++
		}
		param := "$" + strconv.Itoa(n)
		switch how {
		case whereEqual:
			terms = append(terms, c.rel.equals(i, n))
		case whereText:
			byContent = true
			terms = append(terms, col+" IS DISTINCT FROM NULL", c.rel.textOf(i, col)+equalOp+param+"::pg_catalog.text")
		case wherePattern:
			byContent = true
			terms = append(terms, c.rel.textOf(i, col)+" OPERATOR(pg_catalog.~) "+param+"::pg_catalog.text")
		case whereBoth:
			byContent = true
			n++
			terms = append(terms, c.rel.equals(i, n-1), c.rel.textOf(i, col)+equalOp+"$"+strconv.Itoa(n)+"::pg_catalog.text")
		case whereNull:
			byContent = true
			terms = append(terms, col+" IS NOT DISTINCT FROM NULL")
		}
	}
	return cmp.Or(strings.Join(terms, " AND "), "true"), byContent
}

// textOf is the text of col, which is column i, as its output function writes it, which is what pgoutput sent. A cast to text is not: it
// writes true for t, and trims char(n).
func (rel *applyRel) textOf(i int, col string) string {
	if rel.derives && !oneNotation[rel.Columns[i].Type] {
		return `mtm.text_of(` + col + `) COLLATE pg_catalog."C"`
	}
	return textOf(col)
}

// textOf is that text under the session's present settings.
func textOf(col string) string { return `pg_catalog.concat(` + col + `) COLLATE pg_catalog."C"` }

// oneNotation lists common types whose text no setting changes.
var oneNotation = map[uint32]bool{16: true, 20: true, 21: true, 23: true, 25: true, 1042: true, 1043: true, 1700: true, 2950: true, 3802: true}

// insert is the statement for one row of rel.
func (rel *applyRel) insert() *applyStmt {
	if st := rel.stmts["I"]; st != nil {
		return st
	}
	cols, params := make([]string, len(rel.Columns)), make([]string, len(rel.Columns))
	for i, col := range rel.Columns {
		cols[i], params[i] = postgres.QuoteIdent(col.Name), rel.param(i, i+1)
	}
	sql := "INSERT INTO " + rel.name + " (" + strings.Join(cols, ", ") + ") OVERRIDING SYSTEM VALUE VALUES (" +
		strings.Join(params, ", ") + ")"
	if len(cols) == 0 {
		sql = "INSERT INTO " + rel.name + " DEFAULT VALUES"
	}
	st := &applyStmt{sql: sql}
	rel.stmts["I"] = st
	return st
}

// nodeTree is the type of expressions in the catalog (a copy of pg_class has it), which PostgreSQL reads from nobody.
const nodeTree = 194

// param is parameter n as a value of column i.
func (rel *applyRel) param(i, n int) string {
	p := "$" + strconv.Itoa(n)
	if rel.Columns[i].Type == nodeTree {
		return "mtm.node_tree(pg_catalog.textout(" + p + "::pg_catalog.text))"
	}
	return p
}

// byCopy reports whether COPY can load the table.
func (rel *applyRel) byCopy() bool {
	return len(rel.Columns) > 0 && !slices.ContainsFunc(rel.Columns, func(c pgoutput.Column) bool { return c.Type == nodeTree })
}

// copySQL loads many rows of rel.
func (rel *applyRel) copySQL() string {
	cols := make([]string, len(rel.Columns))
	for i, col := range rel.Columns {
		cols[i] = postgres.QuoteIdent(col.Name)
	}
	return "COPY " + rel.name + " (" + strings.Join(cols, ", ") + ") FROM STDIN"
}

// appendCopyRow writes a row in COPY's text format.
func appendCopyRow(b []byte, row pgoutput.Tuple) ([]byte, error) {
	for i, v := range row {
		if i > 0 {
			b = append(b, '\t')
		}
		switch v.Kind {
		case pgoutput.Null:
			b = append(b, copytext.Null...)
		case pgoutput.Text:
			b = copytext.Append(b, v.Data)
		default:
			return nil, pgoutput.ErrMalformed
		}
	}
	return append(b, '\n'), nil
}
