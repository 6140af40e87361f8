package wal

import "slices"

// Retirement records that a transaction may have renamed or dropped an object. It comes from an inserted row that looks like a row of mtm.said
// with retirePrefix, or from a change of a shared catalog, for which no event trigger fires. The caller must check which table File is.
type Retirement struct {
	File    File
	Message string // what mtm.retire_names has written; empty for a shared catalog
	xid     uint32 // the transaction or subtransaction that made the change
}

// retirePrefix is the prefix of the rows of mtm.said that hold a Retirement. It must be as long as markPrefix, since both are read at the same
// offsets.
const retirePrefix = "mtm.name"

// maxRetirement is the length of the longest Retirement.Message: a digit, a slash, and two names between blanks.
const maxRetirement = 2 + 2*(1+63+1)

// maxRetired is the least number of Retirements that are remembered, for all committed transactions together and for each open transaction.
const maxRetired = 1 << 16

// retiredLog holds the latest Retirements of a series, and counts the earlier ones that it has dropped.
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

// take appends the Retirements of t to the log, except those of aborted subtransactions. t may be nil.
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

// RetiredBeside lists the Retirements of other transactions that have committed since xid first wrote, or are about to commit. If whole is
// false, some Retirements are missing.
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

// Retires reports whether t, which may be nil, may have Retirements.
func (t *Transaction) Retires() bool { return t != nil && t.retires.end() > 0 }
