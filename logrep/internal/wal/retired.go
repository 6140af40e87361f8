package wal

import (
	"slices"

	"mtm/internal/pg/pgname"
)

// Retirement records that a transaction may have renamed or dropped an object, so that a concurrent transaction which uses the old name cannot be
// replicated. It comes from a row in which mtm's event trigger logs the old name, or from a change of a shared catalog. A client could insert a
// lookalike row into its own table, so the caller must check that File is the table mtm.said, or pg_authid.
type Retirement struct {
	File File
	// Message identifies the renamed or dropped object, as the event trigger mtm.retire_names has logged it. It is empty for a change of a shared
	// catalog.
	Message string
	xid     uint32 // the transaction or subtransaction that made the change
}

// retirePrefix labels the rows of the table mtm.said in which an event trigger logs a renamed or dropped object, so that concurrent transactions that
// use the old name can be aborted. It must be as long as markPrefix, since both are read at the same offsets of an insert record.
const retirePrefix = "mtm.name"

// maxRetirement is the greatest length of the text by which an event trigger logs a renamed or dropped object in the WAL. The text has a digit (1 if
// concurrent DDL must be searched for the name too), the object's name, a slash and the schema's name, each name between blanks.
const maxRetirement = 2 + 2*(1+pgname.MaxBytes+1)

// maxRetired is how many of the latest renames and drops of objects are remembered at least, for all committed transactions together and for each
// open transaction.
const maxRetired = 1 << 16

// retiredLog holds the latest renames and drops of database objects, oldest first, to find the concurrent transactions that use an old name. It
// counts those discarded to bound memory: a transaction that was concurrent with one of them cannot be checked, and may be aborted.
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

// take adds transaction t's renames and drops of objects to those that concurrent transactions are checked against, except those of aborted
// subtransactions. t may be nil.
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

// Retires reports whether transaction t may have renamed or dropped a database object, and so must wait for committing transactions that use the old
// name. t may be nil.
func (t *Transaction) Retires() bool { return t != nil && t.retires.end() > 0 }
