package wal

import "slices"

// Retirement records that a transaction may have renamed or dropped an object, so that a concurrent transaction which uses the old name cannot be
// replicated. It comes from a row in which mtm's event trigger logs the old name, or from a change of a shared catalog, for which no event trigger
// fires. The reader matches the row by its bytes alone, so the caller must check that File is mtm's message table mtm.said, or pg_authid.
type Retirement struct {
	File File
	// Message identifies the renamed or dropped object, as the event trigger mtm.retire_names has logged it. It is empty for a change of a shared
	// catalog.
	Message string
	xid     uint32 // the transaction or subtransaction that made the change
}

// retirePrefix is the value of the column prefix in the rows by which mtm's event trigger logs a renamed or dropped object, in the table mtm.said. It
// must be as long as markPrefix, the value in the rows that delimit DDL statements, since both are read at the same offsets of an insert record.
const retirePrefix = "mtm.name"

// maxRetirement is the greatest length of the text by which the event trigger mtm.retire_names logs a renamed or dropped object. The text has a digit
// (1 if DDL can name the object without locking it), a slash, and the names of the object and its schema, each between blanks.
const maxRetirement = 2 + 2*(1+63+1)

// maxRetired is how many of the latest renames and drops of objects are remembered at least, for all committed transactions together and for each
// open transaction.
const maxRetired = 1 << 16

// retiredLog holds the latest renames and drops of database objects, oldest first, and counts the earlier ones that it has discarded to bound memory.
type retiredLog struct {
	last      []Retirement
	forgotten int
}

func (l *retiredLog) end() int { return l.forgotten + len(l.last) }

func (l *retiredLog) add(r Retirement) {
	if len(l.last) == 2*maxRetired {
		l.last, l.forgotten = slices.Clone(l.last[maxRetired:]), l.forgotten+maxRetired
	}
	l.last = append(l.last, r)
}

// take appends the renames and drops of objects that transaction t has made to the log, except those of aborted subtransactions. t may be nil.
func (l *retiredLog) take(t *Transaction) {
	if t == nil {
		return
	}
	if t.retires.forgotten > 0 {
		*l = retiredLog{forgotten: l.end() + t.retires.forgotten}
	}
	for _, r := range t.retires.last {
		if !t.aborted[r.xid] {
			l.add(r)
		}
	}
}

// RetiredBeside lists the renames and drops of objects that are concurrent with transaction xid: those of other transactions that have committed
// since xid first wrote, or are about to commit. If whole is false, the list is incomplete.
func (r *Reader) RetiredBeside(xid uint32) (all []Retirement, whole bool) {
	k := r.tracker
	t := k.open[xid]
	if t == nil {
		return nil, true
	}
	if t.retiredBefore < k.retired.forgotten {
		return nil, false
	}
	beside := retiredLog{last: slices.Clone(k.retired.last[t.retiredBefore-k.retired.forgotten:])}
	for _, other := range k.open {
		if other != t && (other.prepared || other.vouched) {
			beside.take(other)
		}
	}
	return beside.last, beside.forgotten == 0
}

// Retires reports whether transaction t may have renamed or dropped a database object. t may be nil.
func (t *Transaction) Retires() bool { return t != nil && t.retires.end() > 0 }
