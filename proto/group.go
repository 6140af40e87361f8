package proto

import (
	"errors"
	"math"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// This file maps what groups and commits in one round trip add to messages and records.

func encodeParts(p mtm.Parts) *mtmpb.Parts {
	if p.IsZero() {
		return nil
	}
	return &mtmpb.Parts{First: p.First, Mask: p.Mask, Gen: p.Gen}
}

func decodeParts(p *mtmpb.Parts) (mtm.Parts, error) {
	if p != nil && (p.First == 0 || p.First > math.MaxUint64-mtm.MaxParts || p.Mask&1 == 0) {
		return mtm.Parts{}, errors.New("parts of a group: the first one is missing or out of range")
	}
	return mtm.Parts{First: p.GetFirst(), Mask: p.GetMask(), Gen: p.GetGen()}, nil
}

func (d *decoder) parts(p *mtmpb.Parts) mtm.Parts {
	parts, err := decodeParts(p)
	if d.err == nil {
		d.err = err
	}
	return parts
}
