package graph

import "mtm/sql/statement"

// Facts describe the side effects that a piece of SQL code may have, such as writing, taking an advisory lock or sending a notification. They include
// those of all functions, views and triggers that the code may run.
type Facts struct {
	// Direct has the side effects, such as writing, of the SQL code itself and of the functions and views that it names, but not of triggers. A
	// SELECT with a write among these gets a writable transaction from the start.
	Direct statement.Effects
	// Fired has the side effects that SQL code may have but often does not: those of triggers, rules and defaults, and of views whose name may just
	// as well mean a column. A write among these does not make the gateway treat a SELECT as a write.
	Fired    statement.Effects
	Commands statement.Commands
	// Refused is true if the code may call a built-in function that fails in a read-only transaction. Code that also traps errors could hide that
	// failure, and so must get a writable transaction.
	Refused bool
	Session Session
}

// All returns every side effect that the SQL code may have, whether through its own calls (Direct) or through triggers and the like (Fired).
func (f Facts) All() statement.Effects { return f.Direct | f.Fired }

// May reports whether the code may have any of the effects e. Code that cannot be analyzed (statement.Obscure) may have every effect.
func (f Facts) May(e statement.Effects) bool { return f.All()&(e|statement.Obscure) != 0 }

// Runs reports whether the statement or function that f describes may run any of the SQL commands flagged in c, such as LISTEN or setval(). Code that
// cannot be analyzed may run every command.
func (f Facts) Runs(c statement.Commands) bool { return f.Commands&c != 0 || f.May(0) }

// LosesWrites reports whether the statement or function that f describes could lose a write unnoticed in a read-only transaction, which is how the
// gateway runs reads. An exception handler may trap the read-only error, and PostgreSQL 15 allows writes to large objects there, which would not be
// replicated.
func (f Facts) LosesWrites() bool {
	return f.May(statement.WritesLarge) || f.May(statement.Undoes) && (f.Refused || f.May(statement.Writes))
}

// And returns the union of f and o.
func (f Facts) And(o Facts) Facts {
	return Facts{f.Direct | o.Direct, f.Fired | o.Fired, f.Commands | o.Commands, f.Refused || o.Refused, f.Session | o.Session}
}

func (f Facts) fired() Facts { return Facts{0, f.All(), f.Commands, f.Refused, f.Session} }
