package capture

import (
	"errors"

	"github.com/jackc/pgx/v5/pgconn"
)

// A streamed transaction is decoded with the WAL read so far, but against the catalogs as they are now. Suppose that a rolled back subtransaction
// changed a catalog row, and a later command changes it again. Until decoding has read that command's record, it takes the row for deleted, and may
// fail with an internal error, though nothing is wrong with the transaction.
//
// So after such an error, capture turns streaming off up to the present end of WAL. The open transaction is then not decoded until that record is
// read.

// maxMisreads bounds how often in a row one streamed transaction is decoded again after an internal error of PostgreSQL, before it is aborted. Each
// DDL statement that follows a rollback to a savepoint can cause such an error.
const maxMisreads = 20

// misreads counts how often the streaming of one transaction has failed with an internal error of PostgreSQL.
type misreads struct {
	xid   uint32
	count int
}

// again reports whether the streamed transaction xid, whose decoding failed with err, gets another attempt instead of being aborted. Only
// PostgreSQL's internal errors qualify, since they may come from a wrong view of the catalogs that later WAL corrects.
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
