package nodestate

import "mtm/logrep/internal/textform"

// TableFacts is what an apply worker reads from this node's catalog about a table, to write replicated rows and enforce their constraints.
type TableFacts struct {
	ForeignKeys []*ForeignKey `json:"fks"`
	Deferrable  bool          `json:"deferrable"` // Deferrable is set if the table has a deferrable unique or exclusion constraint.
	Rights      Rights        `json:"rights"`
	Calls       bool          `json:"calls"` // Calls is set if an index or generated column calls a user's function, which may read other rows.

	// Code is what applying rows may run of a user's code, in this table or the parents of its foreign keys; nil: none.
	Code *UserCode `json:"-"`

	// Fires is set if the table has ENABLE ALWAYS or REPLICA triggers, so that its changes are not reordered.
	Fires bool                  `json:"fires"`
	Types map[string]ColumnType `json:"types"` // Types has the type of each column, by column name.

	Key        []string `json:"key"`        // Key lists the columns of the replica identity's index, or else of the primary key, in index order.
	Referenced bool     `json:"referenced"` // Referenced is set if a foreign key refers to the table.

	Generated []string `json:"generated"` // Generated lists the generated columns.
	Identity  []string `json:"identity"`  // Identity lists the columns that are GENERATED ALWAYS AS IDENTITY.
	// Virtual is set if the table has a virtual generated column and REPLICA IDENTITY FULL. PostgreSQL then refuses updates and deletes of a
	// published table, until the session has called the SQL function mtm.allow_changes as a workaround.
	Virtual bool `json:"virtual"`

	// Equal tells, for each indexed column by name, which operator and casts let a WHERE clause use the column's index.
	Equal  map[string]IndexEquality `json:"equal"`
	Checks CheckKind                `json:"checks"`
	// Replays is set if a user's trigger or rule would fire again during apply, and must be turned off.
	Replays bool `json:"replays"`

	// Derives is set if an index, a generated column or the partition key may depend on settings such as TimeZone. Replicated rows are then applied
	// under the settings of the client that wrote them.
	Derives bool           `json:"derives"`
	Stored  map[string]int `json:"stored"` // Stored maps the name of each stored generated column to its attnum.
	// Rechecks lists the table's deferrable exclusion constraints, in the syntax of SET CONSTRAINTS. If the table's indexes depend on session
	// settings, the worker runs these deferred checks before the commit, under the settings with which the rows were written.
	Rechecks string `json:"rechecks"`
	// Aliases maps a column's name to where it has regclass or similar values: itself, array elements or composite fields. If such a value's object
	// is dropped, only the origin's OID is left, which the applier changes to a number that names no object on this node.
	Aliases map[string][]TypePath `json:"aliases"`
	XML     map[string][]TypePath `json:"xml"` // XML is the same for xml values.
	// Told is true if each changed row is followed by a message with its generated values, and with what its lossy columns do not print.
	Told bool `json:"told"`
	// Reshaped has the columns whose values may be unequal to what is read from their text, as tsquery and xml may be.
	Reshaped map[string][]TypePath `json:"reshaped"`
}

// UserCode is code whose result or duration says nothing about the node that runs it.
type UserCode struct {
	Table string   // Table is the quoted name of the table whose rows run it. It is empty if that is unknown.
	Names []string // Names is as Rights.Code, and may be incomplete.
}

// TypePath locates nested parts of a value.
type TypePath = textform.Path

// Rights names the non-superuser role with whose rights mtm plans, reads and writes a table, so that code attached to the table gains no
// rights. That is the table's owner or, for a superuser's table, a role that could supply a function or type that it uses. The zero value
// means that only superusers could.
type Rights struct {
	Role    uint32 `json:"role"` // Role is the role's OID on this node.
	Name    string `json:"name"`
	Granted string `json:"granted"` // Granted has the role's privileges on the table as ACL letters, or none if row security restricts it.
	// Kept is set if the SECURITY DEFINER procedure that runs statements as the role exists. Otherwise a worker creates it.
	Kept bool `json:"kept"`
	// Plain is set if the table uses no domain, and only functions written in C, so that planning a statement on it runs no user's code. Only then
	// are prepared statements reused: such code could run DEALLOCATE on the statement being planned, which crashes PostgreSQL.
	Plain bool `json:"plain"`
	// Code names the table's functions and checks that may act differently on a healthy node, such as "function public.f(integer)".
	Code []string `json:"code"`
}

// ColumnType is the type of a column on this node.
type ColumnType struct {
	Name  string `json:"name"` // Name is the quoted type name, without modifiers.
	OID   uint32 `json:"oid"`
	Array uint32 `json:"array"` // Array is the OID of the array type, or 0 if there is none with a comma as delimiter.
}

// ForeignKey describes a foreign key constraint of a table, with the statements that lock and check its parent rows.
type ForeignKey struct {
	Name    string     `json:"name"`
	Parent  string     `json:"parent"` // Parent is the quoted parent table, with ONLY unless it is partitioned, as in PostgreSQL's own check.
	Columns []FKColumn `json:"columns"`

	Table  string `json:"table"`  // Table is the quoted name of the referenced table, without ONLY, so that it can be cast to regclass.
	Rights Rights `json:"rights"` // Rights names the role as which the referenced table is read, usually its owner.
	// Casts is set if a referencing column has a user-defined type other than the referenced column's, so that comparing them may run user code.
	Casts bool `json:"casts"`

	One, Many string `json:"-"` // One and Many are statements that lock the parents of one row and of many rows, and detect any missing parent.
	Lock      string `json:"-"` // Lock is a statement that locks the row to which one replicated row refers, if it exists, against deletion.
	// LockMany is a statement that locks the rows to which a batch of replicated rows refers, against deletion. It ignores missing ones.
	LockMany string `json:"-"`
	// Each and LockEach run One and Lock for each element of arrays of values.
	Each, LockEach string `json:"-"`
}

type FKColumn struct {
	Name   string `json:"name"`
	Parent string `json:"parent"` // Parent is the quoted name of the referenced column.
	Type   string `json:"type"`   // Type is the type of the referencing column.
	// Array is the type in which many values are passed, or empty if there is none. It is text[] only for a built-in type, because the owner of any
	// other could define the cast from text.
	Array string `json:"array"`
	Equal string `json:"equal"` // Equal is the operator that compares the parent's value (left) with the child's (right).
	Left  string `json:"left"`  // Left is a cast to the operator's left operand type, or empty if none is needed.
	Right string `json:"right"` // Right is a cast to the operator's right operand type, or empty if none is needed.
}

// Matches returns the SQL condition that the parent row p has value in this column. SQL selects an operator by name, so anybody who may write to its
// schema could add a closer match. Casting to the exact operand types rules that out.
func (c FKColumn) Matches(value string) string {
	return "p." + c.Parent + c.Left + " " + c.Equal + " " + value + "::" + c.Type + c.Right
}

// IndexEquality describes how to compare a column so that its index is used. A plain "=" is looked up in search_path, which is empty in a worker.
// For an extension's type it would find no operator, or a built-in one through a cast.
type IndexEquality struct {
	Unique   bool   `json:"unique"`   // Unique is set if the index is unique.
	Operator string `json:"operator"` // Operator is the index's equality operator, written as OPERATOR(schema.name).
	Type     string `json:"type"`     // Type is the type to which both operands are cast, without domains and modifiers.
	Collate  string `json:"collate"`  // Collate is a COLLATE clause with a leading space, if the index has its own collation.
}

// CheckKind classifies how reliably a table's CHECK constraints give the same result on this node as on the origin.
type CheckKind int

const (
	_ CheckKind = iota // The zero value means that the table has no CHECK constraint.
	// ChecksImmutable means that a table's CHECK constraints depend only on the row. They stay enabled for replicated rows, which fail them only if
	// the nodes' definitions differ.
	ChecksImmutable
	// ChecksUnstable means that a CHECK constraint is NOT VALID, or uses more than built-in immutable functions. If it rejects a replicated row,
	// which its own node accepted, the transaction is applied again without the table's checks.
	ChecksUnstable
	// ChecksVolatile means that a CHECK constraint calls a function that may write, so it must not run again for a replicated row.
	ChecksVolatile
)
