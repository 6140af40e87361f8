package relay

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"time"

	"mtm/internal/mtm"

	"mtm/internal/process/contain"
	"mtm/sql/gateway/internal/wire"
)

// Client wraps the connection of a session that the gateway only relays: to the leader, or to an unreplicated database. It tracks the messages
// in both directions, so that a drain can end the session between two transactions.
type Client struct {
	net.Conn
	draining func() bool

	mu       sync.Mutex
	up, down frames
	owed     int // how many ReadyForQuery messages the server has yet to send
	// syncs counts the client's Sync messages since its last Execute or Query. A COPY FROM STDIN ignores such Syncs, so the ReadyForQuery messages
	// that were expected for them never come.
	syncs    int
	unsynced bool // the client has sent extended-protocol messages since its last Sync
	// status is the transaction status of the last ReadyForQuery, or 'W' (streaming) once a replication stream has begun.
	status  byte
	writing bool
	ended   bool
}

// streaming is the message type of CopyBothResponse, which starts a replication stream. A drain ends a stream at once: it has no end to wait
// for, and its consumer resumes where it was cut off.
const streaming = 'W'

// ErrDrained ends a session between two transactions. A statement that is answered with it has not run.
var ErrDrained = &mtm.Error{
	Code: mtm.CodeAdminShutdown, Msg: "terminating connection because the node is drained for maintenance",
	Detail: "No transaction was open, and no further statement has run.", Hint: "Connect to another node.",
}

// Watch wraps a relayed client's connection in a Client, which can end the session between two transactions while draining returns true. owed is how
// many ReadyForQuery messages the server has yet to send.
func Watch(conn net.Conn, draining func() bool, owed int) *Client {
	return &Client{Conn: conn, draining: draining, owed: owed, status: 'I'}
}

// streamLinger is how long the client of an ended session may take to hang up.
const streamLinger = 200 * time.Millisecond

// Read implements net.Conn. What arrives after the session's end is discarded.
func (w *Client) Read(b []byte) (int, error) {
	for {
		n, err := w.Conn.Read(b)
		if w.admit(b[:n]) {
			return n, err
		}
		if err != nil {
			return 0, err
		}
	}
}

// toServer wraps server so that w counts the client's requests that await an answer, and so knows when the session is idle and may be ended for
// maintenance. It is for a caller that does not read the client by w.Read.
func (w *Client) toServer(server io.Writer) io.Writer { return admitted{w, server} }

type admitted struct {
	client *Client
	server io.Writer
}

func (a admitted) Write(b []byte) (int, error) {
	if !a.client.admit(b) {
		return len(b), nil
	}
	return a.server.Write(b)
}

// admit tracks the messages in the client's bytes b, and reports whether they may be relayed, which is false once the session has ended.
func (w *Client) admit(b []byte) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.up.scan(b, func(typ, _ byte) {
		switch typ {
		case 'Q', 'F':
			w.owed, w.syncs, w.unsynced = w.owed+1, 0, false
		case 'S':
			w.owed, w.syncs, w.unsynced = w.owed+1, w.syncs+1, false
		case 'E':
			w.syncs, w.unsynced = 0, true
		case 'P', 'B', 'D', 'C':
			w.unsynced = true
		case 'c', 'f':
			w.owed, w.syncs, w.unsynced = max(w.owed-w.syncs, 0), 0, w.unsynced || w.syncs > 0
		}
	})
	return !w.ended
}

// Write implements net.Conn. During a drain, it decides to end the session before the client can see the answer that makes the session idle.
func (w *Client) Write(b []byte) (int, error) {
	w.mu.Lock()
	if w.ended {
		w.mu.Unlock()
		return len(b), nil
	}
	contain.Critical(func() { // a panic would leave mu locked
		w.down.scan(b, func(typ, last byte) {
			switch typ {
			case 'Z':
				w.owed, w.status = max(w.owed-1, 0), last
			case streaming:
				w.status = streaming
			}
		})
	})
	ends := w.endsNow()
	w.writing = true
	w.mu.Unlock()
	n, err := w.Conn.Write(b)
	w.mu.Lock()
	w.writing = false
	ends = ends || w.endsNow()
	w.mu.Unlock()
	if ends {
		w.dismiss()
	}
	return n, err
}

// CloseWrite half-closes the connection, if the connection supports that.
func (w *Client) CloseWrite() error {
	if half, ok := w.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// EndIfIdle ends the session if a drain finds it between two transactions.
func (w *Client) EndIfIdle() {
	w.mu.Lock()
	ends := w.endsNow()
	w.mu.Unlock()
	if ends {
		w.dismiss()
	}
}

// endsNow marks the session as ended if the node is draining and the session is idle or streaming. It returns true at most once. The caller
// holds mu.
func (w *Client) endsNow() bool {
	busy := w.status != streaming && (w.owed > 0 || w.unsynced || w.status != 'I' || w.up.partial())
	if w.ended || w.writing || !w.draining() || busy || w.down.partial() {
		return false
	}
	w.ended = true
	return true
}

// dismiss sends the client ErrDrained, and sets a short read deadline. The read that fails next then ends the session.
func (w *Client) dismiss() {
	_ = w.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = w.Conn.Write(wire.AppendError(nil, 'E', "FATAL", ErrDrained))
	_ = w.CloseWrite()
	_ = w.SetReadDeadline(time.Now().Add(streamLinger))
}

// frames finds the ends of messages in a stream of bytes.
type frames struct {
	head [5]byte // type and length
	have int     // how many bytes of head have arrived
	left uint32  // how many bytes of the body are still to come
}

func (f *frames) partial() bool { return f.have > 0 }

// scan calls each with the type and the last byte of every message that ends in b.
func (f *frames) scan(b []byte, each func(typ, last byte)) {
	for len(b) > 0 {
		var n int
		if f.have < len(f.head) {
			n = copy(f.head[f.have:], b)
			if f.have += n; f.have < len(f.head) {
				return
			}
			f.left = max(binary.BigEndian.Uint32(f.head[1:]), 4) - 4
		} else {
			n = int(min(uint64(len(b)), uint64(f.left)))
			f.left -= uint32(n)
		}
		if f.left == 0 {
			each(f.head[0], b[n-1])
			f.have = 0
		}
		b = b[n:]
	}
}
