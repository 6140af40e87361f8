package postgres

import (
	"github.com/jackc/pglogrepl"

	"mtm/internal/mtm"
)

// FlushWAL is a query that makes all earlier commits durable. It emits a logical message (EmitFlush), because a commit waits for the WAL flush only
// if its own transaction has written something.
const (
	FlushWAL  = "SELECT " + EmitFlush
	EmitFlush = "pg_logical_emit_message(true, 'mtm.flush', '')"
)

// ParseLSN reads a value of type pg_lsn.
func ParseLSN(text []byte) (mtm.LSN, error) {
	lsn, err := pglogrepl.ParseLSN(string(text))
	return mtm.LSN(lsn), err
}
