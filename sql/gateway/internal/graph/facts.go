package graph

import "mtm/sql/statement"

// Facts describe the possible effects of a piece of SQL code, including all code that it reaches.
type Facts struct {
	// Direct has the effects of the functions that the code calls and the relations that it reads.
	Direct statement.Effects
	// Fired has the less certain effects: of triggers and the like that the code's writes may fire, and of names that may be mere columns.
	Fired    statement.Effects
	Commands statement.Commands
	// Refused is true if the code may call a built-in function that fails in a read-only transaction.
	Refused bool
}

// All returns the union of the Direct and Fired effects.
func (f Facts) All() statement.Effects { return f.Direct | f.Fired }

// May reports whether the code may have any of the effects e. Code that cannot be analyzed (statement.Obscure) may have every effect.
func (f Facts) May(e statement.Effects) bool { return f.All()&(e|statement.Obscure) != 0 }

// Runs reports whether the code may run any of the commands c. Code that cannot be analyzed may run every command.
func (f Facts) Runs(c statement.Commands) bool { return f.Commands&c != 0 || f.May(0) }

// LosesWrites reports whether the code could try to write in a read-only transaction without a visible error: an exception handler may trap the
// error, and PostgreSQL 15 raises none for large objects.
func (f Facts) LosesWrites() bool {
	return f.May(statement.WritesLarge) || f.May(statement.Undoes) && (f.Refused || f.May(statement.Writes))
}

// And returns the union of f and o.
func (f Facts) And(o Facts) Facts {
	return Facts{f.Direct | o.Direct, f.Fired | o.Fired, f.Commands | o.Commands, f.Refused || o.Refused}
}

func (f Facts) fired() Facts { return Facts{0, f.All(), f.Commands, f.Refused} }
