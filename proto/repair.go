package proto

import (
	"mtm"
	"mtm/proto/mtmpb"
)

//go:generate protoc --go_out=mtmpb --go_opt=paths=source_relative --go-grpc_out=mtmpb --go-grpc_opt=paths=source_relative repair.proto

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
