package catalog

// TableFacts is what is to be checked of a table's rows.
type TableFacts struct {
	ForeignKeys []*ForeignKey `json:"fks"`
	Deferrable  bool          `json:"deferrable"` // it has a key that is checked at the end
	Owner       string        `json:"owner"`      // empty: a superuser
	Code        bool          `json:"code"`       // a change of a row may run what somebody wrote

	Fires bool              `json:"fires"` // it has triggers that fire in a session that replicates
	Types map[string]string `json:"types"` // of its columns, quoted, without modifiers

	Generated []string `json:"generated"` // columns
	Identity  []string `json:"identity"`  // columns that are GENERATED ALWAYS AS IDENTITY

	Equal   map[string]IndexEquality `json:"equal"` // by column
	Checks  CheckKind                `json:"checks"`
	Replays bool                     `json:"replays"` // a user's trigger or rule would fire again here
}

// ForeignKey is one that a table's rows must fulfil.
type ForeignKey struct {
	Name    string     `json:"name"`
	Parent  string     `json:"parent"` // quoted; with ONLY, as PostgreSQL's own check
	Columns []FKColumn `json:"columns"`

	One, Many string `json:"-"` // SQL: one row's parent, many rows' parents
	Lock      string `json:"-"` // SQL: one row's parent, if there is one
	LockMany  string `json:"-"` // SQL: many rows' parents, where there are any
}

type FKColumn struct {
	Name   string `json:"name"`
	Parent string `json:"parent"` // quoted
	Type   string `json:"type"`   // of the column that refers
	Equal  string `json:"equal"`  // the operator, parent = child
}

// IndexEquality is how a column is compared so that its index is used. A plain "=" is looked up in search_path, which is empty here:
// for a type of an extension it finds nothing, or PostgreSQL's own operator behind a cast.
type IndexEquality struct {
	Operator string `json:"operator"` // OPERATOR(schema.name)
	Type     string `json:"type"`     // of the column, without domains and modifiers
}

// CheckKind says how far the CHECK constraints of a table can be relied on to do here what they did at the origin.
type CheckKind int

const (
	checksNone      CheckKind = iota
	ChecksImmutable           // a failure means that the nodes' definitions differ
	ChecksUnstable            // one is NOT VALID, or uses more than PostgreSQL's own immutable functions
	ChecksVolatile            // one calls a user's volatile function
)
