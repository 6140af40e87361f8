package catalog

// TableFacts is what is to be checked of a table's rows.
type TableFacts struct {
	ForeignKeys []*ForeignKey `json:"fks"`
	Deferrable  bool          `json:"deferrable"` // it has a key that is checked at the end
	Rights      Rights        `json:"rights"`
	Calls       bool          `json:"calls"` // an index or a generated column calls a user's function, which may look at other rows

	Fires bool                  `json:"fires"` // it has triggers that fire in a session that replicates
	Types map[string]ColumnType `json:"types"` // by column

	Key        []string `json:"key"`        // columns of the replica identity's index, or else of the primary key, in the index's order
	Referenced bool     `json:"referenced"` // by a foreign key

	Generated []string `json:"generated"` // columns
	Identity  []string `json:"identity"`  // columns that are GENERATED ALWAYS AS IDENTITY
	Virtual   bool     `json:"virtual"`   // its rows can be changed only after mtm.allow_changes

	Equal   map[string]IndexEquality `json:"equal"` // by column
	Checks  CheckKind                `json:"checks"`
	Replays bool                     `json:"replays"` // a user's trigger or rule would fire again here

	Derives  bool                  `json:"derives"`  // an index, a generated column or its partition key may depend on settings
	Stored   map[string]int        `json:"stored"`   // the numbers of its stored generated columns
	Rechecks string                `json:"rechecks"` // its deferrable exclusion constraints, as SET CONSTRAINTS names them
	Aliases  map[string][]TypePath `json:"aliases"`  // by column: where it holds regclass or another OID alias type
}

// TypePath leads from a value to parts of it. A step is a field's number, from 1, or 0 for all elements of an array.
type TypePath []int

// Rights says with whose rights a table is planned, read and written. The zero value is for one that only superusers control.
type Rights struct {
	Role    uint32 `json:"role"` // its OID on this node
	Name    string `json:"name"`
	Granted string `json:"granted"` // what the role may do with all rows, in the letters of an ACL
	Kept    bool   `json:"kept"`    // the node keeps a runner for it
	Plain   bool   `json:"plain"`   // it has no domain, and only functions in C
}

// ColumnType is the type of a column on this node.
type ColumnType struct {
	Name  string `json:"name"` // quoted, without modifiers
	OID   uint32 `json:"oid"`
	Array uint32 `json:"array"` // OID of its array type; 0: it has none whose elements commas separate
}

// ForeignKey is one that a table's rows must fulfil.
type ForeignKey struct {
	Name    string     `json:"name"`
	Parent  string     `json:"parent"` // quoted; with ONLY, as PostgreSQL's own check
	Columns []FKColumn `json:"columns"`

	Table  string `json:"table"`  // Parent without ONLY
	Rights Rights `json:"rights"` // on the parent
	Casts  bool   `json:"casts"`  // a column that refers has a user's type, and not the parent's

	One, Many string `json:"-"` // SQL: one row's parent, many rows' parents
	Lock      string `json:"-"` // SQL: one row's parent, if there is one
	LockMany  string `json:"-"` // SQL: many rows' parents, where there are any
}

type FKColumn struct {
	Name   string `json:"name"`
	Parent string `json:"parent"` // quoted
	Type   string `json:"type"`   // of the column that refers
	Equal  string `json:"equal"`  // the operator, parent = child
	Left   string `json:"left"`   // a cast to the type of its left operand, or empty
	Right  string `json:"right"`  // the same for the right one
}

// Matches is the condition that row p of the parent has value. SQL names an operator but cannot pick it, and anybody who may write
// its schema could add a closer match. The casts leave no closer one.
func (c FKColumn) Matches(value string) string {
	return "p." + c.Parent + c.Left + " " + c.Equal + " " + value + "::" + c.Type + c.Right
}

// IndexEquality is how a column is compared so that its index is used. A plain "=" is looked up in search_path, which is empty here:
// for a type of an extension it finds nothing, or PostgreSQL's own operator behind a cast.
type IndexEquality struct {
	Unique   bool   `json:"unique"`   // the index is
	Operator string `json:"operator"` // OPERATOR(schema.name)
	Type     string `json:"type"`     // of the column, without domains and modifiers
	Collate  string `json:"collate"`  // the clause, with a leading space, if the index has a collation of its own
}

// CheckKind says how far the CHECK constraints of a table can be relied on to do here what they did at the origin.
type CheckKind int

const (
	checksNone      CheckKind = iota
	ChecksImmutable           // a failure means that the nodes' definitions differ
	ChecksUnstable            // one is NOT VALID, or uses more than PostgreSQL's own immutable functions
	ChecksVolatile            // one may write
)
