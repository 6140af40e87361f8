package capture

import (
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// A streamed transaction is decoded with the WAL read so far, but against the catalogs as they are now. If a subtransaction changed a
// catalog row and was rolled back, and a later command changes that row again, PostgreSQL takes the row for deleted in between, until it
// has read the later command's record. Decoding then fails with an internal error, though nothing is wrong with the transaction.
//
// So after such an error, capture reads without streaming up to the present end of WAL, which is past that record, and then streams again.

// maxMisreads bounds how often in a row one streamed transaction is decoded again after an internal error. Each of its later DDL statements can
// cause another such error.
const maxMisreads = 20

// misreads counts how often the streaming of one transaction has failed with an internal error of PostgreSQL.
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
