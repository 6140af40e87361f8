package proto

import (
	"fmt"

	"mtm/internal/mtm"
	"mtm/proto/mtmpb"
)

// EncodeWinner encodes a winner that is a session's. Each node knows a prepared one by itself, so that does not travel: the result is nil.
func EncodeWinner(w *mtm.Winner) *mtmpb.Winner {
	if w == nil || !w.GID.IsZero() {
		return nil
	}
	return &mtmpb.Winner{Node: uint32(w.Node), Pid: w.PID, Began: w.Began, Advisory: w.Advisory}
}

// DecodeWinner reads what EncodeWinner wrote; nil gives nil.
func DecodeWinner(p *mtmpb.Winner) (*mtm.Winner, error) {
	if p == nil {
		return nil, nil
	}
	node, err := decodeNode(p.Node)
	if err != nil {
		return nil, fmt.Errorf("winner: %w", err)
	}
	return &mtm.Winner{LockOwner: mtm.LockOwner{Node: node, PID: p.Pid}, Began: p.Began, Advisory: p.Advisory}, nil
}
