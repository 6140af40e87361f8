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

// duplex lies between a session's protocol codec and its socket, and reads while a flush is blocked. A backend that cannot send a
// NOTICE stops reading, so without it both sides would wait for each other.
//
// Notices that are read that way are dropped. What is kept are answers, of which there is one per statement in flight.
// Read and Write are for one goroutine at a time.
type duplex struct {
	w      io.Writer
	onWait func() // a dropped notice told of a lock wait; may be nil
	slow   *time.Timer
	room   int           // bytes that the socket certainly takes without blocking
	calls  atomic.Uint64 // odd during a Read or Write; it changes with each call, and whenever one makes progress

	// These belong to readAhead while it runs.
	in   *bufio.Reader
	left int // bytes of the current message that are still in the socket

	mu      sync.Mutex
	changed sync.Cond
	writing bool
	reading bool         // readAhead runs
	ahead   bytes.Buffer // what it has read
	err     error        // why it stopped
}

const (
	slowWrite     = 2 * time.Millisecond // after which a write counts as blocked
	idleRoom      = 4 << 10              // bytes that fit into the smallest send buffer
	writePart     = 256 << 10            // bytes that count as progress of a large write
	messageHeader = 5                    // type and length
	noticeHead    = 512                  // bytes of a notice that tell whether it is about a lock wait
)

func newDuplex(r io.Reader, w io.Writer, onWait func()) *duplex {
	d := &duplex{in: bufio.NewReader(r), w: w, onWait: onWait}
	d.changed.L = &d.mu
	d.slow = time.AfterFunc(time.Hour, d.readAhead)
	d.slow.Stop()
	return d
}

// frontend is the codec on top of d.
func (d *duplex) frontend() *pgproto3.Frontend { return pgproto3.NewFrontend(d, d) }

// pending identifies the Read or Write that is under way, and how far it is; 0: none is.
func (d *duplex) pending() uint64 {
	if n := d.calls.Load(); n%2 == 1 {
		return n
	}
	return 0
}

// idle says that the backend has read all that was written. A small write then needs no timer, whose start wakes a thread.
func (d *duplex) idle() { d.room = idleRoom }

// flush writes what fe has buffered, and reads while that is blocked. pgconn's own writes do not come this way: it has a background
// reader for them, and waits for that to start, which it cannot while readAhead is in a read.
func (d *duplex) flush(fe *pgproto3.Frontend) error { return d.sending(fe.Flush) }

// sending is flush for any call of the codec that writes.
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
	if d.room = max(d.room-len(b), 0); d.room == 0 && d.writing { // only this goroutine changes d.writing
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

// readPart reads from the socket, no further than to the end of a message.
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

// readAhead reads for as long as a flush is under way. Its last read may outlast the flush: Read then waits for it.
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

// dropNotice skips the next message if it is a notice.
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
		d.onWait()
	}
	_, err = d.in.Discard(size)
	return true, err
}
