package statement

import (
	"strings"

	t "github.com/pganalyze/pg_query_go/v6"

	"mtm"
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
	if s.Kind == Refused || s.Kind == TempDDL || s.Has(Concurrently) && w.at(0) != t.Token_ALTER {
		return
	}
	r := &lockReader{words: w}
	switch w.at(0) {
	case t.Token_LOCK_P:
		r.lock()
	case t.Token_TRUNCATE:
		r.list(r.skip(1, t.Token_TABLE), NamedLock{Mode: mtm.LockAccessExclusive, Privileges: "TRUNCATE"})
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

// skip is the index behind these tokens if they stand at i; else i.
func (w words) skip(i int, codes ...t.Token) int {
	if w.is(i, codes...) {
		return i + len(codes)
	}
	return i
}

// one reads [ONLY] [schema.]name [*] at token i, adds it as l, and returns the index behind it.
func (r *lockReader) one(i int, l NamedLock) int {
	if l.Reach == "" {
		l.Reach = ReachTree
	}
	if r.at(i) == t.Token_ONLY {
		l.Reach, i = ReachOnly, i+1
	}
	if i >= len(r.tokens) {
		return i
	}
	plain := r.tokens[i].Alias
	parts := []string{r.word(i)}
	for i++; r.at(i) == '.'; i += 2 {
		plain = plain && named(r.word(i+1))
		parts = append(parts, r.word(i+1))
	}
	if l.Name = strings.Join(parts, "."); plain && len(parts) <= 2 && !containsFold(l.Name, `u&"`) { // to_regclass raises an error on others
		r.found.Tables = append(r.found.Tables, l)
	}
	return r.skip(i, '*')
}

// list is one for names with commas between them.
func (r *lockReader) list(i int, l NamedLock) {
	for i = r.one(i, l); r.at(i) == ','; {
		i = r.one(i+1, l)
	}
}

func (r *lockReader) lock() {
	mode := mtm.LockAccessExclusive
	if in := r.find(t.Token_IN_P); in >= 0 {
		var said []string
		for i := in + 1; i < len(r.tokens) && r.at(i) != t.Token_MODE; i++ {
			said = append(said, strings.ToUpper(r.word(i)))
		}
		for mode.Valid() && mode.SQL() != strings.Join(said, " ") {
			mode--
		}
	}
	if mode >= mtm.LockShareUpdateExclusive {
		r.found.Explicit, r.found.NoWait = true, len(r.tokens) > 2 && r.at(len(r.tokens)-1) == t.Token_NOWAIT
		r.list(r.skip(1, t.Token_TABLE), NamedLock{Mode: mode, Privileges: LockPrivileges})
	}
}

// on adds the table behind the first of these keywords.
func (r *lockReader) on(keyword t.Token, l NamedLock) {
	if i := r.find(keyword); i >= 0 {
		r.one(i+1, l)
	}
}

func (r *lockReader) create() {
	i := r.skip(r.skip(r.skip(r.skip(1, t.Token_OR, t.Token_REPLACE), t.Token_UNIQUE), t.Token_CONSTRAINT), t.Token_UNLOGGED)
	switch r.at(i) {
	case t.Token_INDEX:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockShare})
	case t.Token_TRIGGER:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockShareRowExclusive, Privileges: "TRIGGER"})
	case t.Token_POLICY:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	case t.Token_RULE:
		r.on(t.Token_TO, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	case t.Token_TABLE:
		if r.is(i+1, t.Token_IF_P, t.Token_NOT, t.Token_EXISTS) { // it locks nothing if the table exists, as at every start of an application
			return
		}
		if k := r.find(t.Token_PARTITION); k >= 0 && r.at(k+1) == t.Token_OF {
			r.one(k+2, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
		}
		r.references()
	}
}

// references adds the tables that new foreign keys refer to.
func (r *lockReader) references() {
	for i := range r.tokens {
		if r.at(i) == t.Token_REFERENCES {
			r.one(i+1, NamedLock{Mode: mtm.LockShareRowExclusive, Reach: ReachOnly, Privileges: "REFERENCES"})
		}
	}
}

func (r *lockReader) drop() {
	first := r.skip(2, t.Token_IF_P, t.Token_EXISTS)
	switch r.at(1) {
	case t.Token_TABLE:
		r.list(first, NamedLock{Mode: mtm.LockAccessExclusive})
	case t.Token_INDEX:
		r.list(first, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachIndex})
	case t.Token_TRIGGER, t.Token_POLICY, t.Token_RULE:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	}
}

func (r *lockReader) alter() {
	switch r.at(1) {
	case t.Token_TRIGGER, t.Token_POLICY, t.Token_RULE:
		r.on(t.Token_ON, NamedLock{Mode: mtm.LockAccessExclusive, Reach: ReachOnly})
	case t.Token_TABLE:
		r.alterTable()
	}
}

func (r *lockReader) alterTable() {
	first := r.one(r.skip(2, t.Token_IF_P, t.Token_EXISTS), NamedLock{})
	if len(r.found.Tables) == 0 {
		return
	}
	table := &r.found.Tables[0]
	table.Mode = r.actionMode(first)
	for i, depth := first, 0; i < len(r.tokens); i++ {
		switch r.at(i) {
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
	if r.is(first, t.Token_ATTACH, t.Token_PARTITION) || r.is(first, t.Token_DETACH, t.Token_PARTITION) {
		table.Reach = ReachOnly
		r.one(first+2, NamedLock{Mode: mtm.LockAccessExclusive})
	}
	r.references()
}

// actionMode is the lock of the ALTER TABLE action at token i (PostgreSQL manual, ALTER TABLE).
func (w words) actionMode(i int) mtm.LockMode {
	switch w.at(i) {
	case t.Token_VALIDATE, t.Token_CLUSTER, t.Token_ATTACH, t.Token_RESET:
		return mtm.LockShareUpdateExclusive
	case t.Token_SET:
		if w.at(i+1) == '(' || w.is(i+1, t.Token_WITHOUT, t.Token_CLUSTER) {
			return mtm.LockShareUpdateExclusive
		}
	case t.Token_ALTER:
		if i = w.skip(i+1, t.Token_COLUMN) + 1; w.is(i, t.Token_SET, t.Token_STATISTICS) || w.is(i, t.Token_SET, '(') || w.at(i) == t.Token_RESET {
			return mtm.LockShareUpdateExclusive
		}
	case t.Token_ENABLE_P, t.Token_DISABLE_P:
		if w.at(i+1) == t.Token_TRIGGER || w.at(i+2) == t.Token_TRIGGER {
			return mtm.LockShareRowExclusive
		}
	case t.Token_ADD_P:
		if w.at(i+1) == t.Token_FOREIGN || w.at(i+1) == t.Token_CONSTRAINT && w.at(i+3) == t.Token_FOREIGN {
			return mtm.LockShareRowExclusive
		}
	}
	return mtm.LockAccessExclusive
}
