package session

import (
	"mtm/sql/gateway/internal/backend"
	"mtm/sql/gateway/internal/wire"
)

// input is the client's bytes that the session has not dealt with yet.
type input struct {
	buf     []byte
	at      int  // where they begin in buf
	need    int  // how many the session waits for
	gone    bool // no more come
	stirred bool // something may be due although the client has said nothing

	// A long message is not buffered. Its rest waits, until it is known whether it is passed on or dropped.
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

// take gives the next n bytes. They are valid until the next add.
func (in *input) take(n int) []byte {
	in.at, in.need = in.at+n, 0
	return in.buf[in.at-n : in.at]
}

// has reports whether n bytes are here. If not, they are what the session waits for.
func (in *input) has(n int) bool {
	in.need = n
	return in.rest == 0 && len(in.bytes()) >= n
}

// ready reports whether there is something to read, if only the end.
func (in *input) ready() bool {
	return in.gone || in.rest == 0 && len(in.bytes()) >= max(in.need, 5)
}

func (in *input) wantsMore() bool {
	return !in.gone && len(in.bytes()) < max(in.need, wire.ReadBuffer)
}

// stream has the next n bytes flow so.
func (in *input) stream(n int, f flow) { in.rest, in.flow, in.need = n, f, 0 }

// abandon drops the rest of a long message.
func (in *input) abandon() { in.flow = dropped }

// relay moves what is here of a long message, and reports whether more of it is to be passed on.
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
