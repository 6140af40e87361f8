package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm/internal/mtm"
)

// TableLocks is the locks on existing tables that the text of a statement shows, in modes from SHARE UPDATE EXCLUSIVE up.
// The statement may take more.
type TableLocks struct {
	Tables   []NamedLock
	Explicit bool // the statement is LOCK TABLE, which takes no snapshot
	NoWait   bool
}

// NamedLock is a lock on a relation that a statement names.
type NamedLock struct {
	Name       string // as written
	Mode       mtm.LockMode
	Reach      Reach
	Privileges Privileges
}

// Reach says which tables a name stands for.
type Reach string

// The reaches.
const (
	ReachOnly  Reach = "only"  // the table
	ReachTree  Reach = "tree"  // the table and its descendants
	ReachIndex Reach = "index" // the table of the index, and its descendants
)

// Privileges is what has_table_privilege must confirm before a statement gets its lock. Empty: the role must own the table.
type Privileges string

// LockPrivileges allow LOCK TABLE in every mode.
const LockPrivileges Privileges = "UPDATE,DELETE,TRUNCATE"

// lockReader collects the TableLocks of one statement.
type lockReader struct {
	words
	found TableLocks
}

// tableLocks fills s.Locks. CREATE and DROP INDEX CONCURRENTLY have none.
func tableLocks(w words, s *Statement) {
	if s.Kind == Refused || s.Kind == TempDDL || s.Has(Concurrently) && w.At(0) != t.Token_ALTER {
		return
	}
	r := &lockReader{words: w}
	switch w.At(0) {
	case t.Token_LOCK_P:
		r.lock()
	case t.Token_TRUNCATE:
		r.list(r.Skip(1, t.Token_TABLE), NamedLock{Mode: mtm.LockAccessExclusive, Privileges: "TRUNCATE"})
	case t.Token_ALTER:
		r.alter()
	case t.Token_CREATE:
		r.create()
	case t.Token_DROP:
		r.drop()
	}
	if len(r.found.Tables) > 0 || r.found.Explicit {
		s.Locks = &r.found
	}
}

// lockCommand classifies a LOCK TABLE in code.
func lockCommand(w words) Commands {
	r := &lockReader{words: w}
	switch r.lock(); {
	case r.found.NoWait:
		return LocksNoWait
	case r.found.Explicit:
		return LocksWaiting
	}
	return 0
}

// one reads [ONLY] [schema.]name [*] at token i, adds it as l, and returns the index behind it.
func (r *lockReader) one(i int, l NamedLock) int {
	if l.Reach == "" {
		l.Reach = ReachTree
	}
	if r.At(i) == t.Token_ONLY {
		l.Reach, i = ReachOnly, i+1
	}
	if i >= len(r.Tokens) {
		return i
	}
	plain := r.Tokens[i].Alias
	parts := []string{r.Word(i)}
	for i++; r.At(i) == '.'; i += 2 {
		plain = plain && named(r.Word(i+1))
		parts = append(parts, r.Word(i+1))
	}
	if l.Name = strings.Join(parts, "."); plain && len(parts) <= 2 && !containsFold(l.Name, `u&"`) { // to_regclass raises an error on others
		r.found.Tables = append(r.found.Tables, l)
	}
	return r.Skip(i, '*')
}

// list is one for names with commas between them.
func (r *lockReader) list(i int, l NamedLock) {
	for i = r.one(i, l); r.At(i) == ','; {
		i = r.one(i+1, l)
	}
}

func (r *lockReader) lock() {
	mode := mtm.LockAccessExclusive
	if in := r.Find(t.Token_IN_P); in >= 0 {
		var said []string
		for i := in + 1; i < len(r.Tokens) && r.At(i) != t.Token_MODE; i++ {
			said = append(said, strings.ToUpper(r.Word(i)))
		}
		for mode.Valid() && mode.SQL() != strings.Join(said, " ") {
			mode--
		}
	}
	if mode >= mtm.LockShareUpdateExclusive {
		r.found.Explicit, r.found.NoWait = true, len(r.Tokens) > 2 && r.At(len(r.Tokens)-1) == t.Token_NOWAIT
		r.list(r.Skip(1, t.Token_TABLE), NamedLock{Mode: mode, Privileges: LockPrivileges})
	}
}

// on adds the table behind the first of these keywords.
func (r *lockReader) on(keyword t.Token, l NamedLock) {
	if i := r.Find(keyword); i >= 0 {
		r.one(i+1, l)
	}
}

func (r *lockReader) create() {
	i := r.Skip(r.Skip(r.Skip(r.Skip(1, t.Token_OR, t.Token_REPLACE), t.Token_UNIQUE), t.Token_CONSTRAINT), t.Token_UNLOGGED)
	switch r.At(i) {
	case t.Token_INDEX:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockShare})
	case t.Token_TRIGGER:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockShareRowExclusive, Privileges: "TRIGGER"})
	case t.Token_POLICY:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	case t.Token_RULE:
		r.on(t.Token_TO, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	case t.Token_TABLE:
		if r.Is(i+1, t.Token_IF_P, t.Token_NOT, t.Token_EXISTS) { // it locks nothing if the table exists, as at every start of an application
			return
		}
		if k := r.Find(t.Token_PARTITION); k >= 0 && r.At(k+1) == t.Token_OF {
			r.one(k+2, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
		}
		r.references()
	}
}

// references adds the tables that new foreign keys refer to.
func (r *lockReader) references() {
	for i := range r.Tokens {
		if r.At(i) == t.Token_REFERENCES {
			r.one(i+1, NamedLock{Mode: mtm.LockShareRowExclusive, Reach: ReachOnly, Privileges: "REFERENCES"})
		}
	}
}

func (r *lockReader) drop() {
	first := r.Skip(2, t.Token_IF_P, t.Token_EXISTS)
	switch r.At(1) {
	case t.Token_TABLE:
		r.list(first, NamedLock{Mode: mtm.LockAccessExclusive})
	case t.Token_INDEX:
		r.list(first, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachIndex})
	case t.Token_TRIGGER, t.Token_POLICY, t.Token_RULE:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	}
}

func (r *lockReader) alter() {
	switch r.At(1) {
	case t.Token_TRIGGER, t.Token_POLICY, t.Token_RULE:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	case t.Token_TABLE:
		r.alterTable()
	}
}

func (r *lockReader) alterTable() {
	first := r.one(r.Skip(2, t.Token_IF_P, t.Token_EXISTS), NamedLock{})
	if len(r.found.Tables) == 0 {
		return
	}
	table := &r.found.Tables[0]
	table.Mode = r.actionMode(first)
	for i, depth := first, 0; i < len(r.Tokens); i++ {
		switch r.At(i) {
		case '(', '[':
			depth++
		case ')', ']':
			depth--
		case ',':
			if depth == 0 {
				table.Mode = max(table.Mode, r.actionMode(i+1))
			}
		}
	}
	if r.Is(first, t.Token_ATTACH, t.Token_PARTITION) || r.Is(first, t.Token_DETACH, t.Token_PARTITION) {
		table.Reach = ReachOnly
		r.one(first+2, NamedLock{Mode: mtm.LockAccessExclusive})
	}
	r.references()
}

// actionMode is the lock of the ALTER TABLE action at token i (PostgreSQL manual, ALTER TABLE).
func (w words) actionMode(i int) mtm.LockMode {
	switch w.At(i) {
	case t.Token_VALIDATE, t.Token_CLUSTER, t.Token_ATTACH, t.Token_RESET:
		return mtm.LockShareUpdateExclusive
	case t.Token_SET:
		if w.At(i+1) == '(' || w.Is(i+1, t.Token_WITHOUT, t.Token_CLUSTER) {
			return mtm.LockShareUpdateExclusive
		}
	case t.Token_ALTER:
		if i = w.Skip(i+1, t.Token_COLUMN) + 1; w.Is(i, t.Token_SET, t.Token_STATISTICS) || w.Is(i, t.Token_SET, '(') || w.At(i) == t.Token_RESET {
			return mtm.LockShareUpdateExclusive
		}
	case t.Token_ENABLE_P, t.Token_DISABLE_P:
		if w.At(i+1) == t.Token_TRIGGER || w.At(i+2) == t.Token_TRIGGER {
			return mtm.LockShareRowExclusive
		}
	case t.Token_ADD_P:
		if w.At(i+1) == t.Token_FOREIGN || w.At(i+1) == t.Token_CONSTRAINT && w.At(i+3) == t.Token_FOREIGN {
			return mtm.LockShareRowExclusive
		}
	}
	return mtm.LockAccessExclusive
}
