package payload

import "mtm/internal/mtm"

// followFrom is the size from which the file with a running transaction's changes is sent to the other nodes while it still grows. Sending a smaller
// file early would gain little time.
const followFrom = 1 << 20

// following is a Writer's state for sending a large transaction to the other nodes while it still runs. The Writer reports each growth of the
// transaction's spill file to an mtm.Follower, which does the sending.
type following struct {
	// begin starts sending the file with the transaction's changes to the other nodes before the commit. It is nil once called, or if that is not
	// wanted.
	begin func(spill string) mtm.Follower
	// rolledBack has the subtransactions that were rolled back before this large transaction began to be sent to the other nodes, ahead of its
	// commit. The sender is told of them when it starts, so that those nodes skip their changes.
	rolledBack []uint32
	to         mtm.Follower
}

// Follow arranges for a large transaction to be sent to the other nodes while it still runs. w calls begin once the transaction's spill file is
// large, and reports the file's growth to the Follower that begin returns. begin may be nil, or return nil. w may be nil.
func (w *Writer) Follow(begin func(spill string) mtm.Follower) {
	if w != nil {
		w.follow.begin = begin
	}
}

// RolledBack tells the other nodes of a subtransaction's rollback, if they are already receiving this uncommitted transaction or will. It does not
// record the rollback in the payload itself, so the caller must also pass subxid to Finish, which writes that list. w may be nil.
func (w *Writer) RolledBack(subxid uint32) {
	switch {
	case w == nil:
	case w.follow.to != nil:
		w.follow.to.RolledBack(subxid)
	case w.follow.begin != nil:
		w.follow.rolledBack = append(w.follow.rolledBack, subxid)
	}
}

// grew reports that the transaction's spill file now has size bytes, which can be sent to the other nodes before the commit. It starts that transfer
// when the file first reaches followFrom bytes.
func (f *following) grew(spill string, size int64) {
	if f.begin != nil && size >= followFrom {
		f.to, f.begin = f.begin(spill), nil
		for i := 0; f.to != nil && i < len(f.rolledBack); i++ {
			f.to.RolledBack(f.rolledBack[i])
		}
		f.rolledBack = nil
	}
	if f.to != nil {
		f.to.Grew(size)
	}
}

func (f *following) end(complete bool) {
	if f.to != nil {
		f.to.Ended(complete)
	}
	*f = following{}
}
