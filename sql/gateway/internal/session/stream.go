package session

import (
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/wire"
)

// input is the client's bytes that the session has not dealt with yet.
type input struct {
	buf          []byte
	at           int  // the offset of the first unread byte in buf
	need         int  // the number of bytes that the session is waiting for
	gone         bool // the client will send nothing more
	workMayBeDue bool // a timer or notification may have made work due, such as ending a drained session

	// rest is the number of bytes that remain of a long message, which is streamed and not buffered whole. Those bytes wait until flow says whether
	// they are forwarded or dropped.
	rest int
	flow flow
}

type flow uint8

const (
	undecided flow = iota
	passed
	dropped
)

func (in *input) bytes() []byte { return in.buf[in.at:] }

func (in *input) add(b []byte) {
	if in.at > 0 && (in.at == len(in.buf) || len(in.buf)+len(b) > cap(in.buf)) {
		left := in.bytes()
		if cap(in.buf) > 2*batchLimit {
			in.buf = nil
		}
		in.buf, in.at = append(in.buf[:0], left...), 0
	}
	in.buf = append(in.buf, b...)
}

// take consumes and returns the next n bytes. They are valid until the next add.
func (in *input) take(n int) []byte {
	in.at, in.need = in.at+n, 0
	return in.buf[in.at-n : in.at]
}

// has reports whether n bytes are buffered, and records n as the amount that the session is waiting for.
func (in *input) has(n int) bool {
	in.need = n
	return in.rest == 0 && len(in.bytes()) >= n
}

// ready reports whether the bytes that the session waits for have arrived, or the client has disconnected.
func (in *input) ready() bool {
	return in.gone || in.rest == 0 && len(in.bytes()) >= max(in.need, 5)
}

func (in *input) wantsMore() bool {
	return !in.gone && len(in.bytes()) < max(in.need, wire.ReadBuffer)
}

// stream marks the next n bytes as the rest of a message, to be forwarded, dropped or kept waiting as f says.
func (in *input) stream(n int, f flow) { in.rest, in.flow, in.need = n, f, 0 }

// abandon drops the rest of a long message.
func (in *input) abandon() { in.flow = dropped }

// relay forwards or drops the buffered part of a long message, and reports whether more of that message remains to be forwarded.
func (in *input) relay(pg *backend.Line) bool {
	if in.rest == 0 || in.flow == undecided {
		return false
	}
	piece := in.take(min(in.rest, len(in.bytes())))
	if in.rest -= len(piece); in.flow == passed {
		pg.AddBytes(piece)
	}
	return in.rest > 0 && in.flow == passed
}
