package payload

import "mtm"

// followFrom is the size from which a spill file's growth is reported to a follower. Sending a smaller file early would gain little time.
const followFrom = 1 << 20

// following is a Writer's state for reporting the growth of its spill file to an mtm.Follower.
type following struct {
	begin      func(spill string) mtm.Follower // creates the follower; nil once it was called, or if none is wanted
	rolledBack []uint32                        // the subtransactions that were rolled back before begin was called
	to         mtm.Follower
}

// Follow makes w call begin once the payload is large, and report the spill file's growth to the Follower that begin returns. begin may be nil,
// or return nil. w may be nil.
func (w *Writer) Follow(begin func(spill string) mtm.Follower) {
	if w != nil {
		w.follow.begin = begin
	}
}

// RolledBack reports to w's follower that a subtransaction was rolled back. The caller must still pass subxid to Finish. w may be nil.
func (w *Writer) RolledBack(subxid uint32) {
	switch {
	case w == nil:
	case w.follow.to != nil:
		w.follow.to.RolledBack(subxid)
	case w.follow.begin != nil:
		w.follow.rolledBack = append(w.follow.rolledBack, subxid)
	}
}

// grew reports to the follower that the spill file has size bytes. It creates the follower when the file first reaches followFrom.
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
