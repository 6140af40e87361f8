package executor

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"mtm/logrep/internal/postgres"
)

// duplex sits between a session's protocol codec and its socket, and reads from the socket while a write is blocked. A backend that cannot send a
// NOTICE stops reading, so without duplex both sides would wait for each other forever.
//
// Notices that arrive during a blocked write are dropped. Only statement results are buffered, and there is one per statement in flight. Read and
// Write must be called by one goroutine at a time.
type duplex struct {
	w      io.Writer
	onWait func(head []byte) // onWait, if not nil, gets the beginning of a NOTICE of a lock wait that is discarded during a blocked write.
	slow   *time.Timer
	room   int // room is how many more bytes the socket certainly accepts without blocking.
	// calls is odd during a Read or Write. It changes with each call and each bit of progress, so the watchdog can detect a stall.
	calls atomic.Uint64

	// While the goroutine that reads during a blocked write (readAhead) runs, nothing else may use in and left.
	in   *bufio.Reader
	left int // left is how many bytes of PostgreSQL's current protocol message are still unread.

	mu      sync.Mutex
	changed sync.Cond
	writing bool
	reading bool         // reading is set while a goroutine (readAhead) drains the socket because a write is blocked.
	ahead   bytes.Buffer // ahead holds the bytes that were received from PostgreSQL during a blocked write, and that Read has not returned yet.
	err     error        // err is the error from reading the socket during a blocked write. Read returns it after the buffered bytes.
}

const (
	// slowWrite is how long a write to PostgreSQL may take before it counts as blocked, and a goroutine starts to read the backend's output.
	slowWrite = 2 * time.Millisecond
	// idleRoom is how many bytes fit into the smallest socket send buffer, and so can be written to an idle backend without blocking.
	idleRoom = 4 << 10
	// writePart is the chunk size of a large write to PostgreSQL. Each chunk counts as progress, so a long write does not look like a frozen backend.
	writePart     = 256 << 10
	messageHeader = 5   // messageHeader is the size of a protocol message's type byte and length.
	noticeHead    = 512 // noticeHead is how many bytes of a notice are searched for the report of a lock wait.
)

func newDuplex(r io.Reader, w io.Writer, onWait func(head []byte)) *duplex {
	d := &duplex{in: bufio.NewReader(r), w: w, onWait: onWait}
	d.changed.L = &d.mu
	d.slow = time.AfterFunc(time.Hour, d.readAhead)
	d.slow.Stop()
	return d
}

// frontend returns a PostgreSQL protocol codec that reads and writes through d.
func (d *duplex) frontend() *pgproto3.Frontend { return pgproto3.NewFrontend(d, d) }

// pending returns a number that identifies the Read or Write in progress, and that changes whenever the call advances. It returns 0 if
// no call is in progress.
func (d *duplex) pending() uint64 {
	if n := d.calls.Load(); n%2 == 1 {
		return n
	}
	return 0
}

// idle records that the backend has read everything written so far. A small write then cannot block, and skips the timer, which would wake a thread.
func (d *duplex) idle() { d.room = idleRoom }

// flush writes what fe has buffered, while a goroutine drains the socket if that write blocks. pgconn's own writes must not use flush: pgconn would
// wait for its own background reader, which cannot start while that goroutine is reading.
func (d *duplex) flush(fe *pgproto3.Frontend) error { return d.sending(fe.Flush) }

// sending calls write, which may be any codec call that writes, and reads from the socket while the write is blocked.
func (d *duplex) sending(write func() error) error {
	d.setWriting(true)
	defer d.setWriting(false)
	defer d.slow.Stop()
	return write()
}

// Write implements io.Writer.
func (d *duplex) Write(b []byte) (int, error) {
	d.calls.Add(1)
	defer d.calls.Add(1)
	if d.room = max(d.room-len(b), 0); d.room == 0 && d.writing { // Reading d.writing needs no lock, because only this goroutine changes it.
		d.slow.Reset(slowWrite)
	}
	written := 0
	for part := range slices.Chunk(b, writePart) {
		n, err := d.w.Write(part)
		if written += n; err != nil {
			return written, err
		}
		d.calls.Add(2)
	}
	return written, nil
}

func (d *duplex) setWriting(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writing = on
}

// Read implements io.Reader.
func (d *duplex) Read(b []byte) (int, error) {
	d.calls.Add(1)
	defer d.calls.Add(1)
	d.mu.Lock()
	defer d.mu.Unlock()
	for d.reading && d.ahead.Len() == 0 {
		d.changed.Wait()
	}
	if d.ahead.Len() > 0 {
		return d.ahead.Read(b)
	}
	if err := d.err; err != nil {
		d.err = nil
		return 0, err
	}
	return d.readPart(b)
}

// readPart reads from the socket into b, but not beyond the end of the current protocol message.
func (d *duplex) readPart(b []byte) (int, error) {
	if d.left == 0 {
		head, err := d.in.Peek(messageHeader)
		if err != nil {
			return 0, err
		}
		d.left = messageSize(head)
	}
	n, err := d.in.Read(b[:min(len(b), d.left)])
	d.left -= n
	return n, err
}

func messageSize(head []byte) int { return 1 + int(binary.BigEndian.Uint32(head[1:])) }

// readAhead reads from the socket into d.ahead while a write is in progress. Its last read may outlast the write, and Read then waits for it.
func (d *duplex) readAhead() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reading {
		return
	}
	d.reading = true
	part := make([]byte, 4096)
	for d.writing && d.err == nil {
		d.mu.Unlock()
		n := 0
		dropped, err := d.dropNotice()
		if !dropped && err == nil {
			n, err = d.readPart(part)
		}
		d.calls.Add(2)
		d.mu.Lock()
		d.ahead.Write(part[:n])
		d.err = err
		d.changed.Broadcast()
	}
	d.reading = false
	d.changed.Broadcast()
}

// dropNotice discards the next message if it is a NoticeResponse, and reports whether it did. It calls onWait if the notice reports a lock wait.
func (d *duplex) dropNotice() (bool, error) {
	if d.left > 0 {
		return false, nil
	}
	head, err := d.in.Peek(messageHeader)
	if err != nil || head[0] != 'N' {
		return false, err
	}
	size := messageSize(head)
	if head, err = d.in.Peek(min(size, noticeHead)); err != nil {
		return false, err
	}
	if d.onWait != nil && bytes.Contains(head, []byte(postgres.WaitNotice)) {
		d.onWait(head)
	}
	_, err = d.in.Discard(size)
	return true, err
}
