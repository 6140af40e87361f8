package proto

import (
	"errors"
	"math"

	"mtm"
	"mtm/proto/mtmpb"
)

// This file maps what groups and commits in one round trip add to messages and records.

// GroupRecordVersion is the version of the records that a daemon without FeatureGroups and FeatureOneTrip would misread. All others keep
// RecordVersion, so that a journal opens under such a daemon until every node of its cluster has both features.
const GroupRecordVersion = 2

func versionOf(r mtm.Record) byte {
	var p mtm.Payload
	switch r := r.(type) {
	case mtm.RecVote:
		return GroupRecordVersion
	case mtm.RecPrepare:
		p = r.Payload
	case mtm.RecRecover:
		p = r.Payload
	case mtm.RecDecide:
		p.Parts = r.Parts
	case mtm.RecGeneration:
		if r.LongestLease != 0 {
			return CarryRecordVersion
		}
	}
	if p.Parts.Gen != 0 || p.Parts.Len() == 1 {
		return CarryRecordVersion
	}
	if p.Database != mtm.HomeDatabase {
		return DatabaseRecordVersion
	}
	if p.Has(mtm.PayloadOneTrip) || !p.Parts.IsZero() {
		return GroupRecordVersion
	}
	return RecordVersion
}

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
