package disks

import "mtm/internal/pg/fulldisk"

const (
	// A disk is low with less than lowBytes free. It then gets its reserve, and a warning if that is also under 1/lowShare of its size.
	lowBytes = 2 << 30
	lowShare = 10
	// criticalBytes is the free space below which the warning is critical.
	criticalBytes = 64 << 20

	pieces = fulldisk.Pieces
	// segment is the usual size of a file of the WAL and of the journal. Both are allocated whole.
	segment = 16 << 20

	minReserve = 4 << 20
	maxReserve = 64 << 20
)

// role is a set of things that a disk holds.
type role uint8

const (
	holdsJournal role = 1 << iota
	holdsData
	holdsWAL
)

// usage is the state of a disk at one moment, in bytes.
type usage struct {
	role       role
	size, free int64 // size is 0 if it is not known
	ahead      int64 // allocated in advance, and enough for all that the disk holds
	held       [pieces]int64
}

// reserve is how large the reserve should be. Its second half has room for a segment, unless that would take over a quarter of the disk.
func (u usage) reserve() int64 {
	if u.size == 0 {
		return u.base() + u.segments(2)
	}
	return min(u.base()+u.segments(2), u.size/4)
}

// base is the reserve without the room for segments.
func (u usage) base() int64 {
	if u.size == 0 {
		return maxReserve
	}
	return min(max(u.size/16, minReserve), maxReserve)
}

func (u usage) segments(n int64) int64 {
	if u.role&(holdsJournal|holdsWAL) == 0 {
		return 0
	}
	return n * segment
}

func (u usage) piece() int64 { return u.reserve() / pieces }

// margin is what clients may write between two looks at the disk.
func (u usage) margin() int64 { return u.base() / 8 }

// working is the free space that the node needs for its next step.
func (u usage) working() int64 { return u.margin() + u.segments(1) }

// lacks is how much space must be freed before the disk is not full. One that was full needs twice the margin, so that it does not flap.
func (u usage) lacks(wasFull bool) int64 {
	wanted := u.reserve() + u.margin()
	if wasFull {
		wanted += u.margin()
	}
	for _, size := range u.held {
		wanted -= size
	}
	return max(wanted-u.free-u.ahead, 0)
}

func (u usage) count() (n int) {
	for _, size := range u.held {
		if size > 0 {
			n++
		}
	}
	return n
}

// toRelease returns the piece to release now. needed opens the second half.
func (u usage) toRelease(needed bool) (piece int, due bool) {
	if u.free >= u.working() || !needed && u.count() <= pieces/2 {
		return 0, false
	}
	for i := pieces - 1; i >= 0; i-- {
		if u.held[i] > 0 {
			return i, true
		}
	}
	return 0, false
}

// toTake returns the piece to allocate now.
func (u usage) toTake() (piece int, due bool) {
	if u.free >= lowBytes || u.free < u.piece()+u.working()+u.margin() {
		return 0, false
	}
	for i, size := range u.held {
		if size == 0 {
			return i, true
		}
	}
	return 0, false
}
