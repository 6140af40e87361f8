package gateway

import (
	"bytes"
	"strconv"
	"sync/atomic"
)

// A commit waits until logical decoding has read all WAL before it, and a bulk write produces WAL faster than decoding reads it. Therefore the
// gateway throttles a large transaction where it can: in the data of COPY, and between statements. The transaction loses no time, because its
// own commit would wait as long.

// Pacer throttles one transaction. Its argument estimates the bytes of WAL written since the last call. It may block for a bounded time.
type Pacer func(bytes int)

// These constants estimate the WAL that a transaction writes: per changed row, and per byte of COPY data.
const (
	bytesPerRow    = 128
	bytesPerCopied = 2
	pacedBytes     = 64 << 10 // how much WAL a transaction writes between two checks of whether to slow it for logical decoding
)

// pacing is a session's state for throttling its large transactions.
type pacing struct {
	transaction atomic.Int64 // counts the session's transactions that have ended
	copying     atomic.Bool
	data        meter // measures COPY data; used by the goroutine that reads the client
	rows        meter // estimates the WAL of INSERT, UPDATE, DELETE and MERGE, to throttle them; used by the goroutine that reads PostgreSQL
}

// meter adds up the WAL that a transaction is estimated to write, either by COPY or by changed rows. It passes the sum to pacer, which may pause the
// transaction so that logical decoding keeps up.
type meter struct {
	transaction     int64
	unreportedBytes int
	pacer           Pacer
}

// paceInput throttles COPY FROM STDIN. It is called after each read of n bytes from the client.
func (d *driver) paceInput(n int) {
	if d.pacing.copying.Load() {
		d.pace(&d.pacing.data, n*bytesPerCopied)
	}
}

// paceAnswer slows a large transaction so that logical decoding keeps up with its WAL, which is estimated from the row counts in command tags. It is
// called before each message of PostgreSQL is handled. It delays the answer instead of the next statement, because a cancel request would miss a
// statement that is held back.
func (d *driver) paceAnswer(typ byte, body []byte) {
	switch p := &d.pacing; typ {
	case 'G', 'E':
		p.copying.Store(typ == 'G')
	case 'C':
		p.copying.Store(false)
		d.pace(&p.rows, rowsWritten(body)*bytesPerRow)
	case 'Z':
		if body[0] == 'I' {
			p.transaction.Add(1)
		}
	}
}

func (d *driver) pace(m *meter, bytes int) {
	if now := d.pacing.transaction.Load(); m.transaction != now {
		*m = meter{transaction: now}
	}
	if m.unreportedBytes += bytes; bytes == 0 || m.unreportedBytes < pacedBytes {
		return
	}
	if m.pacer == nil {
		m.pacer = d.srv.conf.Pacer(d.hurried)
	}
	m.pacer(m.unreportedBytes)
	m.unreportedBytes = 0
}

// hurried reports whether the transaction must not be throttled, because it is being aborted, cancelled or committed, or its session has closed.
func (d *driver) hurried() bool {
	st := d.standing()
	return st.Aborted || st.Cancelled || !st.Commit.IsZero() || d.view().Closed
}

// rowsWritten returns the row count in the CommandComplete tag of an INSERT, UPDATE, DELETE or MERGE, and 0 for any other tag.
func rowsWritten(tag []byte) (rows int) {
	switch verb, _, _ := bytes.Cut(tag, []byte(" ")); string(verb) {
	case "INSERT", "UPDATE", "DELETE", "MERGE":
		rows, _ = strconv.Atoi(string(tag[bytes.LastIndexByte(tag, ' ')+1 : len(tag)-1]))
	}
	return rows
}
