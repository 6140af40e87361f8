package relay

import (
	"bufio"
	"sync/atomic"

	"mtm/internal/mtm"
	"mtm/sql/gateway/internal/wire"
)

// sharedWatch watches a session of an unreplicated database. It keeps the session from changing what all nodes must have alike.
type sharedWatch struct {
	database string // the name of the main replicated database
	// others is given a client's statement text, and returns the replicated databases besides the main one, which the statement must not remove. It
	// returns an error instead if the text would create, drop or rename one, which a session of an unreplicated database may not do.
	others func(text string) ([]string, *mtm.Error)
	// zeroed is set after the gateway has overwritten the rest of a partly forwarded query with zeros, so that PostgreSQL rejects it as malformed.
	// The query was too long to parse, and might drop or alter a database. The client is sent a warning with that reason just before PostgreSQL's
	// error.
	zeroed   atomic.Bool
	restorer *restorer
	checker  *checker
}

// fromBackend inspects the message of PostgreSQL that begins with head, and returns a warning to send before it, or nil.
func (w *sharedWatch) fromBackend(head []byte) (before []byte) {
	if head[0] == 'E' && w.zeroed.Swap(false) {
		return explainZeroed()
	}
	return nil
}

// copier consumes at least the next message of src, which has the given size and begins with head, and writes what is due for it to dst.
type copier func(dst *bufio.Writer, src *wire.Reader, head []byte, size int) error

// copyMessages has each handle the messages of src until either side ends. each sees up to wire.ReadBuffer bytes of a message.
func copyMessages(dst *bufio.Writer, src *wire.Reader, each copier) error {
	defer func() { _ = dst.Flush() }()
	for {
		if err := fill(dst, src, 5); err != nil {
			return err
		}
		_, size, err := src.Header()
		if err == nil {
			err = fill(dst, src, min(size, wire.ReadBuffer))
		}
		if err == nil {
			err = each(dst, src, src.Peek()[:min(size, wire.ReadBuffer)], size)
		}
		if err != nil {
			return err
		}
	}
}

// fill has src buffer n bytes. It flushes dst before a read that may block.
func fill(dst *bufio.Writer, src *wire.Reader, n int) error {
	if src.Buffered() >= n {
		return nil
	}
	if err := dst.Flush(); err != nil {
		return err
	}
	return src.Fill(n)
}

// copyMessage copies the next message, of that size, unchanged.
func copyMessage(dst *bufio.Writer, src *wire.Reader, size int) error {
	for size > 0 {
		if err := fill(dst, src, 1); err != nil {
			return err
		}
		p, err := src.Piece(size)
		if err == nil {
			_, err = dst.Write(p)
		}
		if err != nil {
			return err
		}
		size -= len(p)
	}
	return nil
}
