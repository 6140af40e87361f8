package advise

import "slices"

// The rules of this file depend on which table a statement names. A name is matched without its schema.

// computed stands for a name that dynamic SQL builds: as lexConstants writes it, as format takes it, and at the end of the text.
var computed = []string{"_", "%", ""}

// tables has the names of the users' relations.
type tables struct {
	permanent map[string]bool // in the catalog
	temporary map[string]bool // created by a text that was read
}

// relation is the index of the last part of the name that begins at word i, after the keywords that may precede it.
func (w words) relation(i int) int {
	for w.is(i, "table", "view", "sequence", "only", "if", "not", "exists") {
		i++
	}
	for w.is(i+1, ".") {
		i += 2
	}
	return i
}

// noteTemporary notes the temporary relations that w creates.
func (t tables) noteTemporary(w words) {
	for i := range w {
		if w.is(i, "temp", "temporary") && w.is(i-1, "create", "replace", "global", "local", "into") || w.names(i, "pg_temp") && w.is(i+1, ".") {
			if w.is(i+1, ".") {
				i++
			}
			t.temporary[w.at(w.relation(i+1)).text] = true
		}
	}
}

// shared reports whether the name at word i may be that of a relation that other sessions see.
func (t tables) shared(w words, i int) bool {
	i = w.relation(i)
	if w.at(i).form == literal || w.names(i-2, "pg_temp") && w.is(i-1, ".") {
		return false
	}
	return t.permanent[w.at(i).text] || w.is(i, computed...) && !t.temporary[w.at(i).text]
}

func introducesTable(w words, i int) bool {
	return w.is(i, "from", "join", "into", "update", "using", "copy") && !w.is(i-1, "for", "key", "distinct")
}

func (t tables) uses(w words, i int) bool   { return introducesTable(w, i) && t.shared(w, i+1) }
func (t tables) writes(w words, i int) bool { return writes(w, i) && t.shared(w, w.written(i)) }

// locked is the index of the table whose writers a statement at word i keeps out, or -1.
func (w words) locked(i int) int {
	switch {
	case !locksTable(w, i):
		return -1
	case w.is(i, "create"):
		return i + slices.Index(w.ahead(i), word{"on", bare}) + 1
	}
	return i + 1
}

func (t tables) locks(w words, i int) bool {
	at := w.locked(i)
	for ; at >= 0 && !t.shared(w, at); at = w.relation(at) + 2 {
		if !w.is(w.relation(at)+1, ",") {
			return false
		}
	}
	return at >= 0
}

// changesRows matches a write that waits for another transaction's row on one server.
func (t tables) changesRows(w words, i int) bool {
	return t.writes(w, i) && !w.is(i, "truncate") && (!w.is(i, "insert") || w.ahead(i).some(phrase("on", "conflict")))
}

// private reports whether a statement concerns temporary relations and no others.
func (t tables) private(w words) bool {
	return !w.some(either(t.uses, t.locks)) && w.some(func(w words, i int) bool {
		named := introducesTable(w, i) || w.is(i, "table", "view", "sequence", "truncate", "lock", "on")
		return named && t.temporary[w.at(w.relation(i+1)).text]
	})
}

// kindsOf gives what the rules find in one text.
func (t tables) kindsOf(all []statement) (kinds []Kind) {
	var public []statement
	for _, s := range all {
		found := kindsOf([]statement{s})
		if t.private(s.words) {
			kinds = append(kinds, without(onlyRefusals(found), NestedDDL)...)
			continue
		}
		if !s.some(t.locks) {
			found = without(found, TableLock)
		}
		if !s.some(t.uses) && !s.mentions("new", "old") {
			found = without(found, RowVersion, RowAddress)
		}
		kinds, public = append(kinds, found...), append(public, s)
	}
	if anywhere(all, declaresCoordinate) {
		kinds = without(kinds, RowVersion)
	}
	return append(kinds, t.acrossStatements(public, kinds)...)
}

// acrossStatements finds what takes several statements of a text, or a table's name, to see. kinds is what the other rules found.
func (t tables) acrossStatements(all []statement, kinds []Kind) (more []Kind) {
	add := func(kind Kind, found bool) {
		if found {
			more = append(more, kind)
		}
	}
	has := func(match func(statement) bool) bool { return slices.ContainsFunc(all, match) }
	keeps := anywhere(all, either(t.writes, assignsToRow))
	add(processID, has(func(s statement) bool {
		return givesProcessID(s.words) && (keeps || s.place&inDefault != 0 || s.some(t.uses))
	}))
	add(storedOID, has(func(s statement) bool { return s.some(either(t.writes, assignsToRow)) && givesOID(s.words) }))
	add(fetchesProcessID, has(func(s statement) bool {
		return s.place == sent && s.some(call("pg_backend_pid")) && !s.mentions("from")
	}))

	add(changesRows, anywhere(all, t.changesRows))
	add(tableLockInFunction, has(func(s statement) bool {
		return s.place&nested != 0 && s.some(func(w words, i int) bool { return w.is(i, "lock", "truncate") && t.locks(w, i) })
	}))
	add(advisoryLockRunsOnce, slices.Contains(kinds, AdvisoryLockInFunction) && anywhere(all, runsText))
	return more
}

func anywhere(all []statement, match matcher) bool {
	return slices.ContainsFunc(all, func(s statement) bool { return s.some(match) })
}

func without(kinds []Kind, dropped ...Kind) []Kind {
	return slices.DeleteFunc(kinds, func(kind Kind) bool { return slices.Contains(dropped, kind) })
}

// declaresCoordinate matches a variable of PL/pgSQL that has the name of a system column, as the corners of a box do.
func declaresCoordinate(w words, i int) bool {
	return w.names(i, "xmin", "xmax") && (i == 0 || w.is(i-1, "declare"))
}

// assignsToRow matches a trigger's assignment to a column of NEW.
func assignsToRow(w words, i int) bool {
	return w.begins(i, "new") && w.is(i+1, ".") && w.is(i+3, ":=", "=") || w.phrase(i, "into", "new", ".")
}

// givesProcessID reports whether a statement has a process ID other than in a message, or to tell its own session from the others.
func givesProcessID(w words) bool {
	sessions := w.mentions("pg_stat_activity", "pg_locks")
	filter := func(i int) bool {
		return sessions && w.names(i, "pid") && w.is(i+1, "=", "<>", "!=") && w.calls(w.relation(i+2), "pg_backend_pid")
	}
	return !w.some(keyword("raise")) && w.some(func(w words, i int) bool {
		return w.calls(i, "pg_backend_pid") && !filter(i-2) && !filter(i-4) || sessions && w.names(i, "pid") && !filter(i)
	})
}

// givesOID reports whether a write has an OID among its values, which come before its FROM and WHERE.
func givesOID(w words) bool {
	catalog := w.mentions("pg_class", "pg_type", "pg_proc", "pg_namespace", "pg_roles")
	for i := range w {
		switch {
		case w.is(i, "from", "where"):
			return false
		case w.names(i, "tg_relid", "tableoid") || catalog && w.names(i, "oid"):
			if !w.is(i+1, "::") || !w.is(i+2, "regclass", "regtype", "regproc", "regprocedure") {
				return true
			}
		case w.is(i, "regclass", "regtype") && w.is(i+1, "::") && w.is(i+2, "oid", "int", "integer", "int4", "bigint", "int8"):
			return true
		}
	}
	return false
}
