package gateway

import (
	"bytes"
	"strconv"
	"sync/atomic"
)

// A commit waits until logical decoding has read all WAL before it, and a bulk write makes WAL faster than that. So a large transaction
// yields where the gateway can make it: in the data of COPY, and between its statements. Its own commit would wait as long.

// Pacer paces one transaction. It is told about how many bytes of WAL were written since its last call, and may wait for a bounded time.
type Pacer func(bytes int)

// SetPacers gives each large transaction a Pacer, which does not wait while hurried. It must be called before Run.
func (s *Server) SetPacers(pacers func(hurried func() bool) Pacer) { s.pacers = pacers }

// Estimates of WAL.
const (
	bytesPerRow    = 128
	bytesPerCopied = 2
	pacedBytes     = 64 << 10 // that are told at once
)

// pacing is a session's part in that.
type pacing struct {
	transaction atomic.Int64 // counts those that have ended
	copying     atomic.Bool
	data        meter // of the client's reader
	rows        meter // of PostgreSQL's
}

// meter sums up one kind of work in a transaction.
type meter struct {
	transaction int64
	untold      int
	pacer       Pacer
}

// paceInput follows each read from the client.
func (d *driver) paceInput(n int) {
	if d.pacing.copying.Load() {
		d.pace(&d.pacing.data, n*bytesPerCopied)
	}
}

// paceAnswer precedes each message of PostgreSQL. An answer waits, and not the next statement, which a cancel request would miss.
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
	if m.untold += bytes; bytes == 0 || m.untold < pacedBytes || d.srv.pacers == nil {
		return
	}
	if m.pacer == nil {
		m.pacer = d.srv.pacers(d.hurried)
	}
	m.pacer(m.untold)
	m.untold = 0
}

// hurried reports whether anybody waits for the end of the transaction.
func (d *driver) hurried() bool {
	st := d.standing()
	return st.Aborted || st.Cancelled || !st.Commit.IsZero() || d.view().Closed
}

// rowsWritten reads the body of a CommandComplete.
func rowsWritten(tag []byte) (rows int) {
	switch verb, _, _ := bytes.Cut(tag, []byte(" ")); string(verb) {
	case "INSERT", "UPDATE", "DELETE", "MERGE":
		rows, _ = strconv.Atoi(string(tag[bytes.LastIndexByte(tag, ' ')+1 : len(tag)-1]))
	}
	return rows
}
