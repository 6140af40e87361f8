package proto

import (
	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// EncodePosition encodes what a node in generation gen has finished.
func EncodePosition(gen uint64, have []mtm.OriginHave) *mtmpb.CommitPosition {
	return &mtmpb.CommitPosition{Generation: gen, Have: encodeHave(have)}
}

// DecodePosition is the inverse of EncodePosition.
func DecodePosition(p *mtmpb.CommitPosition) (gen uint64, have []mtm.OriginHave, err error) {
	var d decoder
	have = d.have(p.GetHave())
	return p.GetGeneration(), have, d.err
}
