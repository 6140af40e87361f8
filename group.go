package mtm

import "math/bits"

// Parts names the clients' transactions that a group commits as one. They have the group's origin and generation, and their
// sequence numbers lie within MaxParts of each other. The zero value is no group.
type Parts struct {
	First uint64 // the lowest sequence number
	Mask  uint64 // bit i stands for First+i
}

// MaxParts bounds a group.
const MaxParts = 64

// IsZero reports whether p names nothing.
func (p Parts) IsZero() bool { return p.Mask == 0 }

// Len is the number of parts.
func (p Parts) Len() int { return bits.OnesCount64(p.Mask) }

// Has reports whether the sequence number is one of p.
func (p Parts) Has(seq uint64) bool { return seq >= p.First && p.Mask>>(seq-p.First)&1 == 1 }

// Of lists the parts of group, ascending.
func (p Parts) Of(group GID) []GID {
	if p.IsZero() {
		return nil
	}
	gids := make([]GID, 0, p.Len())
	for mask := p.Mask; mask != 0; mask &= mask - 1 {
		gids = append(gids, GID{Origin: group.Origin, Gen: group.Gen, Seq: p.First + uint64(bits.TrailingZeros64(mask))})
	}
	return gids
}
