// Package fulldisk is what other packages share with package disks, which defines the terms: whether a disk of the node is full, a way to ask
// for room, and the pieces of the reserve in PostgreSQL's directories.
package fulldisk

import (
	"context"

	"mtm/internal/mtm"
)

// Code is PostgreSQL's SQLSTATE for a full disk.
const Code = "53100"

// Reserve is the space that a node keeps for emptying a full disk. Its methods are cheap, and never block.
type Reserve interface {
	// Full returns the error for statements that add rows, or nil if no disk is full.
	Full() *mtm.Error
	// Need says that something which may free space is about to run. A full disk then gets another piece of the reserve, if it has no room.
	// The channel is closed when that is done, and is nil if no disk is full.
	Need() <-chan struct{}
}

// Gate is the Reserve as the gateway's sessions use it.
type Gate interface {
	// DiskFull is Reserve.Full.
	DiskFull() *mtm.Error
	// AwaitRoom calls Reserve.Need, and waits for a bounded time until there is room, and if needsSlot until the node has a slot.
	AwaitRoom(ctx context.Context, needsSlot bool)
}
