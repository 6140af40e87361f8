package postgres

import (
	"github.com/jackc/pglogrepl"

	"mtm"
)

// FlushWAL makes durable what was committed before. A commit waits for the disk if it has written something itself.
const (
	FlushWAL  = "SELECT " + EmitFlush
	EmitFlush = "pg_logical_emit_message(true, 'mtm.flush', '')"
)

// ParseLSN reads a value of type pg_lsn.
func ParseLSN(text []byte) (mtm.LSN, error) {
	lsn, err := pglogrepl.ParseLSN(string(text))
	return mtm.LSN(lsn), err
}
