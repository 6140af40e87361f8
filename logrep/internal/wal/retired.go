package wal

import "slices"

// Retirement says that a transaction may have taken a name from an object. It is a row that looks like one of mtm.said with retirePrefix, or
// a change of a shared catalog, for which no event trigger fires. The reader must check File.
type Retirement struct {
	File    File
	Message string // of mtm.retire_names; empty for a shared catalog
	xid     uint32 // of the subtransaction
}

// retirePrefix is as long as markPrefix.
const retirePrefix = "mtm.name"

// maxRetirement is the longest message: a digit, a slash, and two names between blanks.
const maxRetirement = 2 + 2*(1+63+1)

// maxRetired is how many are remembered at least, of committed transactions together and of each open one.
const maxRetired = 1 << 16

// retiredLog has the last Retirements of a series.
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

// take adds those of t, which may be nil.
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

// RetiredBeside lists the Retirements of the transactions that have committed since xid first wrote, or are about to. If whole is false, some
// are missing.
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
