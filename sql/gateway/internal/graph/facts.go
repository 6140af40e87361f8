package graph

import "mtm/sql/statement"

// Facts are what code may do.
type Facts struct {
	Direct   statement.Effects // by the functions that it calls and the relations that it reads
	Fired    statement.Effects // by what its writes may fire, and by names that may be mere columns
	Commands statement.Commands
	Refused  bool // it may call a built-in function that a read-only transaction refuses
}

// All are its effects of both sorts.
func (f Facts) All() statement.Effects { return f.Direct | f.Fired }

// May reports whether it may have one of those effects. Obscure code may have any.
func (f Facts) May(e statement.Effects) bool { return f.All()&(e|statement.Obscure) != 0 }

// Runs is May for commands.
func (f Facts) Runs(c statement.Commands) bool { return f.Commands&c != 0 || f.May(0) }

// LosesWrites reports whether a read-only transaction may not tell that the code wanted to write: a handler may trap the error, and
// PostgreSQL 15 raises none for large objects.
func (f Facts) LosesWrites() bool {
	return f.May(statement.WritesLarge) || f.May(statement.Undoes) && (f.Refused || f.May(statement.Writes))
}

// And are the facts of both.
func (f Facts) And(o Facts) Facts {
	return Facts{f.Direct | o.Direct, f.Fired | o.Fired, f.Commands | o.Commands, f.Refused || o.Refused}
}

func (f Facts) fired() Facts { return Facts{0, f.All(), f.Commands, f.Refused} }
