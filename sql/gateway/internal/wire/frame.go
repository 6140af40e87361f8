package wire

import (
	"encoding/binary"
	"errors"
	"io"
)

// Sizes, in bytes.
const (
	ReadBuffer = 8 << 10 // for each direction: what PostgreSQL itself sends at once
	maxMessage = 1 << 30 // what PostgreSQL accepts
)

// ErrLength is a message whose length cannot be.
var ErrLength = errors.New("invalid message length")

// Reader cuts a stream into messages: a type, four bytes of length, a body.
type Reader struct {
	src  io.Reader
	buf  []byte
	r, w int
}

func NewReader(src io.Reader) *Reader { return &Reader{src: src, buf: make([]byte, ReadBuffer)} }

// Buffered is how many bytes were read and not yet taken.
func (r *Reader) Buffered() int { return r.w - r.r }

// Peek gives the buffered bytes without taking them. They stay valid until the next call that reads.
func (r *Reader) Peek() []byte { return r.buf[r.r:r.w] }

// CopyTo writes all that is left of the stream to dst, without regard to messages.
func (r *Reader) CopyTo(dst io.Writer) error {
	if r.Buffered() > 0 {
		if _, err := dst.Write(r.Peek()); err != nil {
			return err
		}
	}
	_, err := io.CopyBuffer(struct{ io.Writer }{dst}, r.src, r.buf)
	return err
}

// Fill reads until n bytes are buffered; n is at most ReadBuffer.
func (r *Reader) Fill(n int) error {
	for r.w-r.r < n {
		if err := r.More(); err != nil {
			return err
		}
	}
	return nil
}

// More reads what there is, once. The buffer must not be full.
func (r *Reader) More() error {
	if r.r > 0 {
		copy(r.buf, r.buf[r.r:r.w])
		r.w -= r.r
		r.r = 0
	}
	n, err := r.src.Read(r.buf[r.w:])
	r.w += n
	if n > 0 {
		return nil
	}
	return err
}

// Header waits for the next message and tells its type and how long it is in all, without taking it.
func (r *Reader) Header() (typ byte, size int, err error) {
	if err := r.Fill(5); err != nil {
		return 0, 0, err
	}
	return Header(r.Peek())
}

// Header tells the type and the length of the message that b begins with. b has at least five bytes.
func Header(b []byte) (typ byte, size int, err error) {
	n := binary.BigEndian.Uint32(b[1:])
	if n < 4 || n > maxMessage+4 {
		return b[0], 0, ErrLength
	}
	return b[0], 1 + int(n), nil
}

// Fits reports whether a message of this size can be looked at in the buffer.
func Fits(size int) bool { return size <= ReadBuffer }

// Take gives the next n bytes, which must fit the buffer. They stay valid until the next call that reads.
func (r *Reader) Take(n int) ([]byte, error) {
	if err := r.Fill(n); err != nil {
		return nil, err
	}
	b := r.buf[r.r : r.r+n]
	r.r += n
	return b, nil
}

// Piece gives up to n of the bytes that come, as they come.
func (r *Reader) Piece(n int) ([]byte, error) {
	if r.Buffered() == 0 {
		if err := r.Fill(1); err != nil {
			return nil, err
		}
	}
	n = min(n, r.Buffered())
	b := r.buf[r.r : r.r+n]
	r.r += n
	return b, nil
}

// AppendTo takes n bytes and appends them to b.
func (r *Reader) AppendTo(b []byte, n int) ([]byte, error) {
	for n > 0 {
		p, err := r.Piece(n)
		if err != nil {
			return b, err
		}
		b = append(b, p...)
		n -= len(p)
	}
	return b, nil
}

// Discard takes n bytes and forgets them.
func (r *Reader) Discard(n int) error {
	for n > 0 {
		p, err := r.Piece(n)
		if err != nil {
			return err
		}
		n -= len(p)
	}
	return nil
}
