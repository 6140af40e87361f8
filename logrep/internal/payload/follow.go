package payload

import "mtm"

// followFrom is the size of a spill file from which its growth is told. Below it there is little time to gain.
const followFrom = 1 << 20

// following is what a Writer knows of its follower.
type following struct {
	begin      func(spill string) mtm.Follower // nil: it was called, or nobody follows
	rolledBack []uint32                        // before that
	to         mtm.Follower
}

// Follow has begin called once the payload is large, and tells the result how the spill file grows. begin may be nil, or return nil.
// w may be nil.
func (w *Writer) Follow(begin func(spill string) mtm.Follower) {
	if w != nil {
		w.follow.begin = begin
	}
}

// RolledBack tells the follower that a subtransaction was rolled back. Finish must list it all the same. w may be nil.
func (w *Writer) RolledBack(subxid uint32) {
	switch {
	case w == nil:
	case w.follow.to != nil:
		w.follow.to.RolledBack(subxid)
	case w.follow.begin != nil:
		w.follow.rolledBack = append(w.follow.rolledBack, subxid)
	}
}

// grew reports that the spill file has size bytes.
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
