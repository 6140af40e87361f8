package postgres

import (
	"fmt"

	"mtm"
)

// FlushWAL makes durable what was committed before. A commit waits for the disk if it has written something itself.
const (
	FlushWAL  = "SELECT " + EmitFlush
	EmitFlush = "pg_logical_emit_message(true, 'mtm.flush', '')"
)

func ParseLSN(text []byte) (mtm.LSN, error) {
	var lsn uint64
	_, err := fmt.Sscan(string(text), &lsn)
	return mtm.LSN(lsn), err
}
