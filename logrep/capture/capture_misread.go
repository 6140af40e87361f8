package capture

import (
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// A streamed transaction is decoded with the WAL read so far, but against the catalogs as they are now. If a subtransaction changed a
// catalog row and was rolled back, and a later command changes that row again, PostgreSQL takes the row for deleted in between, until it
// has read the later command's record. Decoding then fails with an internal error, though nothing is wrong with the transaction.
//
// So capture reads without streaming up to the present end of WAL, which is behind that record, and starts streaming again there.

// maxMisreads bounds how often that is done in a row for one transaction: each later DDL statement of it can cause another.
const maxMisreads = 20

// misreads counts such failures of one transaction.
type misreads struct {
	xid   uint32
	count int
}

// again reports whether the streamed transaction xid, whose decoding failed with err, gets another attempt.
func (m *misreads) again(xid uint32, err error) bool {
	pg, is := errors.AsType[*pgconn.PgError](err)
	if !is || pg.Code != codeInternal || tooLarge(pg) {
		return false
	}
	if m.xid != xid {
		*m = misreads{xid: xid}
	}
	m.count++
	return m.count <= maxMisreads
}
